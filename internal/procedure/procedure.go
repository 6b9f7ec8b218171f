// Package procedure spells the commands with which an operator restarts a node, so that problems,
// commands and errors all give the same ones.
package procedure

// Wait returns once the quorum, the copies and the hosts' paths are back. It runs on the node that
// has started.
const Wait = "isergate status --wait 10min --ready"

// RestartAlone restarts a site that has no other node to serve its hosts.
const RestartAlone = "systemctl restart isergate && " + Wait

// Restart returns the command line that restarts a cluster member. It runs on that node, and stops
// at its first step unless the cluster and the hosts can do without it. Node names need no quoting.
func Restart(node string) string {
	return "isergate cluster maintain " + node + " && " + RestartAlone + " && isergate cluster resume " + node
}

// SmallestRedundant is the number of nodes from which a cluster can spare one.
const SmallestRedundant = 3
