package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/member"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/units"
)

var _ api.PlacementService = (*Service)(nil)

const week = 7 * 24 * time.Hour

// MoveVolume implements api.PlacementService.
func (a *Service) MoveVolume(ctx context.Context, name string, r api.MoveVolume) error {
	if r.Node == "" {
		return rules.Invalid("node is missing: see \"isergate cluster list\"")
	}
	if r.TimeoutSeconds < 0 || r.TimeoutSeconds > week.Seconds() {
		return rules.Invalid("the timeout must be between 0 and 7 days")
	}
	node, err := a.findNode(r.Node)
	if err != nil {
		return err
	}
	v, err := a.prefer(ctx, name, node)
	if err != nil {
		return err
	}
	if r.TimeoutSeconds > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Duration(r.TimeoutSeconds*float64(time.Second)))
		defer cancel()
	}
	if err = a.opt.Member.Raft.AwaitOwner(ctx, v.ID, node); err != nil && ctx.Err() != nil {
		return api.Errorf(api.CodeTimeout, "node %s does not own volume %s yet: the move continues once its replicas are in sync; see \"isergate volume show %[2]s\"", a.opt.NodeName(node), v.Name)
	}
	return a.explainMove(err)
}

// ReleaseVolume implements api.PlacementService.
func (a *Service) ReleaseVolume(ctx context.Context, name string) error {
	if err := a.inCluster(); err != nil {
		return err
	}
	_, err := a.prefer(ctx, name, uuid.Nil)
	return err
}

func (a *Service) prefer(ctx context.Context, name string, node uuid.UUID) (*catalog.Volume, error) {
	state := a.opt.Catalog.State()
	v, err := rules.Find(&state, name)
	if err == nil {
		err = cmp.Or(rules.Require(&state, rules.VolumeMoves), rules.Allow(v, rules.HandOver))
	}
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, base.DecideWithin)
	defer cancel()
	if v.Encrypted && node != uuid.Nil && a.opt.Fleet.Online(node) {
		if status, err := a.opt.Fleet.AtNode(node).Status(ctx); err == nil && slices.Contains(status.KeyMissing, v.Name) {
			return nil, rules.Conflict("cannot move volume %s: node %s lacks its master key; see \"isergate key status\"", v.Name, a.opt.NodeName(node))
		}
	}
	return v, a.explainMove(a.opt.Member.Raft.Prefer(ctx, v.ID, node))
}

func (a *Service) explainMove(err error) error {
	if errors.Is(err, meta.ErrRefused) {
		return rules.Conflict("%s", a.opt.Health.NameNodes(strings.TrimPrefix(err.Error(), meta.ErrRefused.Error()+": ")))
	}
	return member.Explain(err)
}

// StartMaintenance implements api.PlacementService.
func (a *Service) StartMaintenance(ctx context.Context, node string, r api.StartMaintenance) error {
	if r.DurationSeconds < 1 || r.DurationSeconds > week.Seconds() {
		return rules.Invalid("maintenance must last between 1 second and 7 days: drain the node for a longer absence")
	}
	length := time.Duration(r.DurationSeconds * float64(time.Second))
	return a.maintain(ctx, node, a.opt.Clock.Now().Add(length), "maintenance_started", "is in maintenance for "+units.FormatDuration(length))
}

// EndMaintenance implements api.PlacementService.
func (a *Service) EndMaintenance(ctx context.Context, node string) error {
	return a.maintain(ctx, node, time.Time{}, "maintenance_ended", "has left maintenance")
}

func (a *Service) maintain(ctx context.Context, name string, until time.Time, event, text string) error {
	node, err := a.findNode(name)
	if err != nil {
		return err
	}
	if err := rules.Require(new(a.opt.Catalog.State()), rules.Maintenance); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, base.DecideWithin)
	defer cancel()
	if err := a.opt.Member.Raft.Maintain(ctx, node, until); errors.Is(err, meta.ErrRefused) && !until.IsZero() {
		return member.Explain(a.nameMaintained(err, node))
	} else if err != nil {
		return member.Explain(err)
	}
	a.opt.Events.Emit("info", event, uuid.Nil, fmt.Sprintf("node %s %s", a.opt.NodeName(node), text))
	return nil
}

// nameMaintained adds to a refusal the other nodes that are in maintenance.
func (a *Service) nameMaintained(err error, except uuid.UUID) error {
	var names []string
	for _, n := range a.opt.Member.Raft.State().Nodes {
		if n.ID != except && n.State != meta.Gone && n.InMaintenance() {
			names = append(names, a.opt.NodeName(n.ID))
		}
	}
	if len(names) == 0 {
		return err
	}
	slices.Sort(names)
	return fmt.Errorf(`%w; "isergate cluster resume" ends the maintenance of %s`, err, units.Names("node", names))
}

func describeSurvival(s *cluster.Survival, nodeName func(uuid.UUID) string) *api.ClusterSurvival {
	if s == nil {
		return nil
	}
	var survived, critical, sentences []string
	if s.NodeFailures > 0 {
		survived = []string{"any " + units.Count(s.NodeFailures, "node")}
	}
	for _, id := range s.CriticalNodes {
		critical = append(critical, "node "+nodeName(id))
	}
	slices.Sort(critical)
	addZones := func(to, zones []string) []string {
		for _, name := range zones {
			if name == "" {
				to = append(to, "all nodes without a zone")
			} else {
				to = append(to, "zone "+name)
			}
		}
		return to
	}
	zoned := len(s.Zones)+len(s.CriticalZones) > 1
	if zoned {
		survived, critical = addZones(survived, s.Zones), addZones(critical, s.CriticalZones)
	}
	if survived != nil {
		sentences = append(sentences, "Survives the loss of "+strings.Join(survived, " or ")+".")
	}
	if critical != nil {
		sentences = append(sentences, "Does not survive the loss of "+strings.Join(critical, " or ")+".")
	}
	if !zoned && s.NodeFailures > 0 {
		sentences = append(sentences, "All running nodes are in one zone.")
	}
	return &api.ClusterSurvival{
		NodeFailures: s.NodeFailures, CriticalNodes: uuid.UUIDs(s.CriticalNodes).Strings(),
		Zones: s.Zones, CriticalZones: s.CriticalZones, Text: strings.Join(sentences, " "),
	}
}
