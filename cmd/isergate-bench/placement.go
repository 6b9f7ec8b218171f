package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/isergate/isergate/gateway/api"
)

// place gives each volume of a cluster three copies and its intended owner. A volume that was moved
// by request is left alone by the balancer.
func (s *site) place(ctx context.Context) error {
	volumes := s.volumes()
	var last error // a node that has just started may refuse
	err := poll(ctx, startPatience, func() (bool, error) {
		if err := s.nodes[0].replicated(ctx, s.copies); err != nil {
			return false, err
		}
		last = forEach(ctx, len(volumes), 8, func(ctx context.Context, i int) error {
			g := s.nodes[volumes[i].node]
			return g.client.MoveVolume(ctx, volumeName(volumes[i].lun), api.MoveVolume{Node: g.name, TimeoutSeconds: stopPatience.Seconds()})
		})
		if last == nil {
			last = s.checkPlacement(ctx)
		}
		return last == nil, nil
	})
	if err != nil {
		return fmt.Errorf("place the volumes: %w (last error: %v)", err, last)
	}
	return nil
}

var errMisplaced = errors.New("the volume lost its owner or a copy: use an idle machine, or a longer -lease")

// checkPlacement fails if a volume of a cluster has lost its owner or a copy.
func (s *site) checkPlacement(ctx context.Context) error {
	if len(s.nodes) < 2 {
		return nil
	}
	all, err := s.nodes[0].client.Volumes(ctx)
	if err != nil {
		return err
	}
	for _, want := range s.volumes() {
		name := volumeName(want.lun)
		i := slices.IndexFunc(all, func(v api.Volume) bool { return v.Name == name })
		if i < 0 {
			return fmt.Errorf("volume %s is not listed", name)
		}
		if v := all[i]; v.OwnerName != s.nodes[want.node].name || inSync(v) != s.copies {
			return fmt.Errorf("%s is on %q with %d copies in sync: %w", name, v.OwnerName, inSync(v), errMisplaced)
		}
	}
	return nil
}

func inSync(v api.Volume) (copies int) {
	for _, r := range v.Replicas {
		if r.InSync {
			copies++
		}
	}
	return copies
}
