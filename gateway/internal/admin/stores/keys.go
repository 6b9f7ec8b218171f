package stores

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// reloadKeysTimeout exceeds the time that a key command may take.
const reloadKeysTimeout = 30 * time.Second

// mirrorKeysOpenTimeout is how long a mirror may be silent before its keys are reported as unknown.
const mirrorKeysOpenTimeout = 10 * time.Second

// NodeKeys implements api.KeyService.
func (a *Service) NodeKeys(context.Context) ([]string, error) {
	return append([]string{}, a.opt.Keys.IDs()...), nil
}

// ReloadNodeKeys implements api.KeyService.
func (a *Service) ReloadNodeKeys(ctx context.Context) ([]string, error) {
	if err := a.opt.ReloadKeys(ctx); err != nil {
		return nil, rules.Conflict("%w", err).Because(api.ReasonKeyMissing)
	}
	return a.NodeKeys(ctx)
}

func (a *Service) keysOfNodes(ctx context.Context) (out []api.NodeKeys) {
	for _, answer := range fleet.EachNode(ctx, a.opt.Fleet, a.opt.Keys.IDs(), fleet.Node.NodeKeys) {
		n := api.NodeKeys{Node: answer.Node.ID, Keys: append([]string{}, answer.Value...)}
		if answer.Err != nil {
			n.Error = answer.Err.Error()
		}
		out = append(out, n)
	}
	return out
}

// RequireKey refuses a volume that some reachable node could not take over. With an empty ID the
// volume is new, and any node may wrap its key.
func (a *Service) RequireKey(ctx context.Context, id string) error {
	nodes := slices.DeleteFunc(a.keysOfNodes(ctx), func(n api.NodeKeys) bool { return n.Error != "" })
	for _, owner := range nodes {
		needed := id
		if id == "" && len(owner.Keys) == 0 {
			return errNoKey(a.opt.Health.Name(owner.Node))
		} else if id == "" {
			needed = owner.Keys[0]
		}
		for _, n := range nodes {
			if !slices.Contains(n.Keys, needed) {
				return rules.Conflict("master key %s is missing on node %s, which has %s: add it to encryption.key_file or encryption.key_command, and reload",
					needed, a.opt.Health.Name(n.Node), cmp.Or(strings.Join(n.Keys, ", "), "none")).Because(api.ReasonKeyMissing)
			}
		}
	}
	return nil
}

func errNoKey(node string) error {
	return rules.Conflict("node %s has no master key: set encryption.key_file or encryption.key_command, and reload", node).Because(api.ReasonKeyMissing)
}

// Keys implements api.KeyService. It asks the buckets and mirrors, which also hold deleted volumes.
func (a *Service) Keys(ctx context.Context) (api.Keys, error) {
	state := a.opt.Catalog.State()
	out := api.Keys{Nodes: a.keysOfNodes(ctx), Volumes: []api.VolumeKey{}}
	for _, use := range a.opt.Buckets.InUse(state) {
		var needs map[uuid.UUID]string
		bucket, err := a.opt.Buckets.Open(ctx, use.URL)
		if err == nil {
			needs, err = volumelog.ListMasterKeys(ctx, bucket)
		}
		if err != nil {
			return out, api.Errorf(api.CodeUnavailable, "cannot list the keys in %s: %w", use.URL, buckets.Advised(err))
		}
		for _, v := range state.Volumes {
			if v.Encrypted && v.Bucket == use.URL {
				out.Volumes = append(out.Volumes, api.VolumeKey{UUID: v.ID.String(), Name: v.Name, MasterKey: needs[v.ID], Trashed: v.Trashed()})
			}
			delete(needs, v.ID) // also the copy that a repoint has left behind
		}
		for id, key := range needs {
			out.Volumes = append(out.Volumes, api.VolumeKey{UUID: id.String(), MasterKey: key})
		}
	}
	slices.SortFunc(out.Volumes, compareVolumeKeys)
	out.Volumes, out.Mirrors = slices.Compact(out.Volumes), a.keysOfMirrors(ctx, &state)
	return out, nil
}

func compareVolumeKeys(x, y api.VolumeKey) int {
	return cmp.Or(cmp.Compare(x.Name, y.Name), cmp.Compare(x.UUID, y.UUID))
}

// keysOfMirrors leaves out a mirror that has replaced its source, which is now a bucket in use.
func (a *Service) keysOfMirrors(ctx context.Context, state *catalog.State) []api.MirrorKeys {
	mirrors := slices.DeleteFunc(slices.Clone(state.Mirrors), func(m catalog.Mirror) bool { return m.Switched })
	out := make([]api.MirrorKeys, len(mirrors))
	fleet.ForAll(mirrors, len(mirrors), func(i int, m catalog.Mirror) {
		out[i] = api.MirrorKeys{Name: m.Name, Volumes: []api.VolumeKey{}}
		needs, err := a.readMirrorKeys(ctx, m.URL)
		if err != nil {
			out[i].Error = buckets.Explain(m.URL, err)
		}
		for id, key := range needs {
			v := api.VolumeKey{UUID: id.String(), MasterKey: key}
			if entry := state.VolumeByID(id); entry != nil && entry.Bucket == m.Source {
				v.Name, v.Trashed = entry.Name, entry.Trashed()
			}
			out[i].Volumes = append(out[i].Volumes, v)
		}
		slices.SortFunc(out[i].Volumes, compareVolumeKeys)
	})
	return out
}

func (a *Service) readMirrorKeys(ctx context.Context, url string) (map[uuid.UUID]string, error) {
	opening, cancel := context.WithTimeout(ctx, mirrorKeysOpenTimeout)
	defer cancel()
	bucket, err := a.opt.Buckets.OpenReadOnly(opening, url)
	if err != nil {
		return nil, err
	}
	defer bucket.Close()
	if _, err := bucket.List(opening, "volumes/", "", 1); err != nil {
		return nil, err
	}
	return volumelog.ListMasterKeys(ctx, bucket)
}

// RotateKeys implements api.KeyService.
func (a *Service) RotateKeys(ctx context.Context) (api.Keys, error) {
	if err := a.opt.Volumes.Require(rules.Encryption); err != nil {
		return api.Keys{}, err
	}
	current, err := a.agreeOnKey(ctx)
	if err == nil {
		err = a.opt.Volumes.Refresh()
	}
	if err != nil {
		return api.Keys{}, fmt.Errorf("no key was rotated: %w", err)
	}
	var failed []error
	var lost []string
	for _, v := range a.opt.Catalog.State().Volumes {
		if !v.Encrypted || !rules.Allows(&v, rules.Manage) {
			continue
		}
		rewrap := func(ctx context.Context, n fleet.Node) error { return n.RewrapVolume(ctx, v.ID.String()) }
		if err := a.opt.Fleet.AtOwner(ctx, v.ID, fleet.Repeatable, rewrap); err == nil {
			continue
		} else if now, _ := a.opt.DescribeAtOwner(ctx, v.ID); cache.State(now.State) == cache.StateFenced {
			lost = append(lost, v.Name)
		} else {
			failed = append(failed, fmt.Errorf("volume %s: %w", v.Name, err))
		}
	}
	if len(failed) > 0 {
		return api.Keys{}, api.Errorf(api.CodeUnavailable, "the rotation failed for %s, so keep the old key and retry: %w", units.Count(len(failed), "volume"), failed[0])
	}
	if len(lost) > 0 {
		return api.Keys{}, api.Errorf(api.CodeUnavailable, "skipped %s that another site has restored or purged (%s): the new owner's key is unchanged; "+
			"all other encrypted volumes now use master key %s; for the next steps, run: isergate volume show %s",
			units.Count(len(lost), "volume"), strings.Join(lost, ", "), current, lost[0])
	}
	a.opt.Events.Emit("info", "master_key_rotated", uuid.Nil, "all encrypted volumes now use master key "+current)
	if err := a.awaitMirroredKeys(ctx); err != nil {
		return api.Keys{}, err
	}
	if err := a.opt.Standby.StoreRecords(ctx); err != nil {
		return api.Keys{}, api.Errorf(api.CodeUnavailable, "a rebuild may still need the old key, so keep it and retry: %w", err)
	}
	return a.Keys(ctx)
}

// agreeOnKey reloads the keys of all nodes, and returns the one that all of them list first.
func (a *Service) agreeOnKey(ctx context.Context) (current string, err error) {
	nodes := a.opt.Fleet.Nodes(ctx)
	if i := slices.IndexFunc(nodes, func(n api.ClusterNode) bool { return n.Condition == api.NodeDown }); i >= 0 {
		return "", errDownForRotation(nodes[i])
	}
	for _, node := range nodes {
		ctx, cancel := context.WithTimeout(ctx, reloadKeysTimeout)
		ids, err := a.opt.Fleet.AtNode(uuid.MustParse(node.ID)).ReloadNodeKeys(ctx)
		cancel()
		switch {
		case !node.Self && api.CodeOf(err) == api.CodeUnavailable: // its lease has not ended yet
			return "", errDownForRotation(node)
		case err != nil:
			return "", fmt.Errorf("every node must load the new key first: node %s: %w", node.Name, err)
		case len(ids) == 0:
			return "", errNoKey(node.Name)
		case current != "" && ids[0] != current:
			return "", rules.Conflict("node %s lists master key %s first, and another node %s: put the new key first on every node", node.Name, ids[0], current).Because(api.ReasonKeyMissing)
		}
		current = ids[0]
	}
	return current, nil
}

func errDownForRotation(node api.ClusterNode) error {
	return api.Errorf(api.CodeUnavailable, "node %s at %s is down, and might lack the new key when it returns: "+
		`start it with the new key first in its list, or remove it with "isergate cluster drain" and "isergate cluster remove", then retry`, node.Name, node.Address)
}

// RewrapVolume implements api.KeyService.
func (a *Service) RewrapVolume(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, a.opt.Config.Cache.CommandWait)
	defer cancel()
	_, err := a.opt.WithEngine(name, func(engine *cache.Volume) error { return engine.RewrapKey(ctx) })
	return err
}
