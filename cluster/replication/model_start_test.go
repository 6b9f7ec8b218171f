package replication

import "testing"

// startChecks cover the rules of a start in model/README.md.
var startChecks = []modelCheck{
	{holds, "one node", "start", "NODES=1 LSNS=6 TERMS=5", false},
	{holds, "three nodes", "start", "LSNS=5", false},
	{caught, "S1 served before the bucket is asked", "start", "BUG_SERVE_BEFORE_ASKING", false},
	{caught, "S2 histories compared by numbers", "start", "BUG_NUMBERS_ONLY", false},
	{caught, "S2 histories compared by numbers, one node", "start", "NODES=1 BUG_NUMBERS_ONLY", false},
	{caught, "S3 a conflict passes for a failover", "start", "BUG_CONFLICT_IS_FAILOVER", false},
	{caught, "S4 the first majority decides", "start", "BUG_FIRST_MAJORITY", false},
	{caught, "S5 records are cut silently", "start", "BUG_SILENT_CUT", false},
	{reached, "a conflict shows after an outage", "start", "GOAL=(conflict&&outage)", false},
	{reached, "two nodes are set back without a loss", "start", "GOAL=(setBack==3&&attached&&!reported&&size[IMAGE]==1&&AT(0,1)==1)", false},
}

func TestModelOfStart(t *testing.T) { runChecks(t, startChecks) }
