// Package health is the one definition of what is wrong with a gateway or a cluster.
//
// Evaluate turns an overview into a list of problems. The API, the command line, the metrics and the
// dashboard show that list, and have no rules of their own. A Ledger keeps what must outlive a
// process: lost writes, dismissals, node names and the problems that are open. A Monitor maintains
// the ledger and notifies the webhook.
package health
