package main

import (
	"cmp"
	"slices"
	"strings"
)

// Names of targets.
const (
	owner            = "owner" // three nodes, with each host at its volume's owner
	ownerISER        = "owner-iser"
	ownerOwnClient   = "owner-own-client"
	forwarded        = "forwarded"
	peerCeph         = "ceph"
	releaseOwner     = "release-owner"
	releaseOwnerISER = "release-owner-iser"
	roomy            = "roomy"
	releaseRoomy     = "release-roomy"
	tenth            = "tenth"
	releaseTenth     = "release-tenth"
	failover         = "failover"
	releaseFailover  = "release-failover"

	ours         = "isergate" // one node
	ownClient    = "own-client"
	overISER     = "iser"
	compressible = "compressible"
	peerTgt      = "tgt"
	release      = "release"
	fullCache    = "full-cache"
)

// target is a way to use a site.
type target struct {
	name, label string // those with a label appear in the table of variants
	baseline    string // the target that a variant's rate is divided by; it has the same client
	peer        string // the target of another product that it is compared with
	release     string // the same target on the last release
	cache       string // describes its cache, unless that is 90% full
	hop         int    // from a volume's owner to the node that the host uses
	ownClient   bool   // isergate's initiator instead of fio
	iser        bool
}

// usually reports whether the target runs a workload that -cases has not selected.
func (t target) usually(w workload) bool {
	inDefault := func(w workload) bool { return slices.Contains(w.targets, t.name) }
	onRequest := func(w workload) bool { return slices.Contains(w.onRequest, t.name) }
	for _, listed := range []func(workload) bool{inDefault, onRequest} {
		if slices.ContainsFunc(workloads, listed) {
			return listed(w)
		}
	}
	return true
}

// setup describes the servers of a site.
type setup struct {
	peer      string // empty: isergate
	copies    int
	released  bool
	cacheFill float64 // the data divided by a node's read cache; 0: usualFill
	targets   []target
}

const usualFill, roomyFill, tenthFill = 0.9, 0.6, 10

func (c setup) fill() float64 { return cmp.Or(c.cacheFill, usualFill) }

// setups start anew for each round. Each of ours runs next to the last release's.
var setups = []setup{
	{copies: 3, peer: peerCeph, targets: []target{{name: peerCeph}}},
	{copies: 3, targets: []target{{name: owner, peer: peerCeph, release: releaseOwner},
		{name: ownerISER, release: releaseOwnerISER, ownClient: true, iser: true}, {name: ownerOwnClient, ownClient: true},
		{name: forwarded, label: "Forwarded, against the owner", baseline: owner, release: "release-forwarded", hop: 1}}},
	{copies: 3, released: true, targets: []target{{name: releaseOwner}, {name: releaseOwnerISER, ownClient: true, iser: true},
		{name: "release-forwarded", label: "Last release: forwarded, against the owner", baseline: releaseOwner, hop: 1}}},
	{copies: 3, cacheFill: roomyFill, targets: []target{{name: roomy, peer: peerCeph, release: releaseRoomy, cache: "cache 60% full"}}},
	{copies: 3, cacheFill: roomyFill, released: true, targets: []target{{name: releaseRoomy}}},
	{copies: 3, cacheFill: tenthFill, targets: []target{{name: tenth, peer: peerCeph, release: releaseTenth, cache: "cache of a tenth"}}},
	{copies: 3, cacheFill: tenthFill, released: true, targets: []target{{name: releaseTenth}}},
	{copies: 3, targets: []target{{name: failover}}},
	{copies: 3, released: true, targets: []target{{name: releaseFailover}}},
	{copies: 1, peer: peerTgt, targets: []target{{name: peerTgt}}},
	{copies: 1, targets: []target{{name: ours, peer: peerTgt, release: release}, {name: ownClient, ownClient: true},
		{name: overISER, label: "Software iSER, against TCP", baseline: ownClient, release: "release-iser", ownClient: true, iser: true},
		{name: compressible, label: "Compressible data, against random", baseline: ownClient, ownClient: true}}},
	{copies: 1, released: true, targets: []target{{name: release},
		{name: "release-iser", label: "Software iSER: last release, against this one", baseline: overISER, ownClient: true, iser: true}}},
	{copies: 1, cacheFill: tenthFill, targets: []target{{name: fullCache, label: "Cache of a tenth", baseline: ours}}},
}

func allTargets() (all []target) {
	for _, s := range setups {
		all = append(all, s.targets...)
	}
	return all
}

func targetOf(name string) target {
	all := allTargets()
	return all[slices.IndexFunc(all, func(t target) bool { return t.name == name })]
}

// targetAliases are further names that -targets accepts.
var targetAliases = map[string]string{"fio": ours, "tgt-fio": peerTgt}

// selectedTargets returns the names in -targets, or usual if the flag is empty.
func (o *Options) selectedTargets(usual []string) (names []string) {
	if o.Targets == "" {
		return usual
	}
	for name := range strings.SplitSeq(o.Targets, ",") {
		names = append(names, cmp.Or(targetAliases[name], name))
	}
	return names
}
