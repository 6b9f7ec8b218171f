// Package testsite starts gateways inside a test's process. It is the harness of the scenarios, the
// whole-system simulation and the tests of package gateway, which import it with a dot.
//
// [RunWorld] provides sites, buckets and hosts in memory and simulated time, with crashes.
// [SitePair], [ChurnSite], [DelayedSite], [PlacedSite] and [JobScene] are such sites, prepared for one
// kind of test. [StartNode] and [StartCluster] use real files, and [Platform] calls them as a driver does.
//
// A helper that only one package needs belongs in that package.
package testsite
