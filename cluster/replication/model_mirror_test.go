package replication

import "testing"

// mirrorChecks cover the rules of a mirror in model/README.md.
var mirrorChecks = []modelCheck{
	{holds, "5 records", "mirror", "LSNS=5", false},
	{holds, "4 records, one of which vanishes", "mirror", "LSNS=4 VANISHING", false},
	{holds, "6 records, crossings only", "mirror", "LSNS=6 CROSSINGS_ONLY", false},
	{caught, "M1 uploads repeated in any order", "mirror", "BUG_ANY_ORDER", false},
	{caught, "M1 checkpoint before its objects", "mirror", "BUG_MANIFEST_FIRST", false},
	{caught, "M2 a taken key counts as stored", "mirror", "BUG_TAKEN_IS_STORED", false},
	{caught, "M3 no temporary fence", "mirror", "BUG_NO_TEMPORARY_FENCE", false},
	{caught, "M4 whatever the source lacks is deleted", "mirror", "VANISHING BUG_DELETE_WHAT_SOURCE_LACKS", false},
	{caught, "M5 deletion by the source's roots", "mirror", "BUG_DELETE_BY_SOURCE_ROOTS", false},
	{caught, "M6 deletion after a promotion", "mirror", "BUG_DELETE_AFTER_PROMOTION", false},
	{caught, "M7 promotion relies on a temporary fence", "mirror", "BUG_NO_CHECKPOINT_AT_PROMOTION", false},
	{caught, "M8 a manifest is not announced", "mirror", "LSNS=6 CROSSINGS_ONLY BUG_NO_ANNOUNCEMENT", false},
	{reached, "a collected gap is crossed", "mirror", "GOAL=(shown==LSNS&&!HAS(data|source,2)&&HAS(manifests,4))", false},
}

func TestModelOfMirror(t *testing.T) { runChecks(t, mirrorChecks) }
