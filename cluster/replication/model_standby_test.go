package replication

import "testing"

// standbyChecks cover a standby site that follows the log to its end, and is promoted from there.
var standbyChecks = []modelCheck{
	{holds, "2 owners and a standby, 3 records, late deletes", "bucket", "CLUSTER=2 RESTORE STANDBY LATE_DELETES", false},
	{caught, "standby reads past a hole", "bucket", "CLUSTER=2 LSNS=2 RESTORE STANDBY BUG_STANDBY_SKIPS_HOLE", false},
	{caught, "standby trusts a fence on a collected key", "bucket", "CLUSTER=2 RESTORE STANDBY BUG_FOLLOWER_TRUSTS_FENCE", false},
	{caught, "promotion fences a collected key", "bucket", "CLUSTER=2 LSNS=2 RESTORE STANDBY BUG_FENCE_NOT_CHECKED_AGAIN", false},
	{reached, "standby is ahead of the owner's watermark", "bucket", "CLUSTER=2 LSNS=2 RESTORE STANDBY GOAL=(rl>olen)", false},
	{reached, "promoted standby uploads", "bucket", "CLUSTER=2 RESTORE STANDBY GOAL=(REOPENED&&start[OTHER]>0&&mark[OTHER]>1)", false},
}

func TestModelOfStandby(t *testing.T) { runChecks(t, standbyChecks) }
