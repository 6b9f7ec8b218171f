package main

import (
	"cmp"
	"slices"
	"strings"
)

// Names of targets.
const (
	owner        = "owner" // three nodes, with each host at its volume's owner
	ownerISER    = "owner-iser"
	forwarded    = "forwarded"
	peerCeph     = "ceph"
	releaseOwner = "release-owner"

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
	baseline    string // the target that its rate is divided by; it has the same client
	hop         int    // from a volume's owner to the node that the host uses
	ownClient   bool   // isergate's initiator instead of fio
	iser        bool
}

// inTables reports whether a default run uses the target.
func (t target) inTables() bool {
	return slices.ContainsFunc(workloads, func(w workload) bool { return slices.Contains(w.targets, t.name) })
}

// setup describes the servers of a site.
type setup struct {
	peer       string // empty: isergate
	copies     int
	released   bool
	smallCache bool
	targets    []target
}

// setups start anew for each round. Each of ours runs between the two that it is compared with.
var setups = []setup{
	{copies: 3, peer: peerCeph, targets: []target{{name: peerCeph}}},
	{copies: 3, targets: []target{{name: owner}, {name: ownerISER, ownClient: true, iser: true},
		{name: "owner-own-client", label: "Three nodes: TCP, against software iSER", baseline: ownerISER, ownClient: true},
		{name: forwarded, label: "Forwarded, against the owner", baseline: owner, hop: 1}}},
	{copies: 3, released: true, targets: []target{{name: releaseOwner},
		{name: "release-forwarded", label: "Last release: forwarded, against the owner", baseline: releaseOwner, hop: 1}}},
	{copies: 1, peer: peerTgt, targets: []target{{name: peerTgt}}},
	{copies: 1, targets: []target{{name: ours}, {name: ownClient, ownClient: true},
		{name: overISER, label: "Software iSER, against TCP", baseline: ownClient, ownClient: true, iser: true},
		{name: compressible, label: "Compressible data, against random", baseline: ownClient, ownClient: true}}},
	{copies: 1, released: true, targets: []target{{name: release},
		{name: "release-iser", label: "Software iSER: last release, against this one", baseline: overISER, ownClient: true, iser: true}}},
	{copies: 1, smallCache: true, targets: []target{{name: fullCache, label: "Cache of a tenth", baseline: ours}}},
}

func allTargets() (all []target) {
	for _, s := range setups {
		all = append(all, s.targets...)
	}
	return all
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
