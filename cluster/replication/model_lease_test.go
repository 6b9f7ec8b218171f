package replication

import "testing"

// leaseChecks cover the rules of a lease in model/README.md.
var leaseChecks = []modelCheck{
	{holds, "4 renewals", "lease", "REVISIONS=4", true},
	{holds, "3 renewals and extensions", "lease", "EXTENSIONS", false},
	{caught, "L1 shortened after the answer", "lease", "BUG_SHORTENED_AFTER_THE_ANSWER", true},
	{caught, "L2 a renewal without a revision", "lease", "BUG_RENEWAL_WITHOUT_REVISION", false},
	{caught, "L3 a copy of the lease is trusted", "lease", "BUG_COPY_TRUSTED", false},
	{caught, "L4 one promise is enough", "lease", "EXTENSIONS BUG_ONE_PROMISE", false},
	{caught, "L4 extended after its end", "lease", "EXTENSIONS BUG_EXTENDED_AFTER_THE_END", false},
	{caught, "L5 a renewal is used before it is applied", "lease", "BUG_RENEWAL_NOT_APPLIED", false},
	{reached, "a takeover while a renewal is in flight", "lease", "GOAL=(takenOver&&revision==2&&status[0]==SENT&&left[0]>0)", false},
}

func TestModelOfLease(t *testing.T) { runChecks(t, leaseChecks) }
