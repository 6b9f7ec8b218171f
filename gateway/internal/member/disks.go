package member

import (
	"errors"
	"fmt"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/raftlog"
)

// diskError says which of the node's journal, maps and Raft log cannot be written, or returns "".
func (m *Member) diskError() string {
	var causes []string
	if err := m.opt.Engine.JournalErr(); err != nil {
		causes = append(causes, "its journal has failed: "+err.Error())
	} else if err := m.opt.Engine.MapsErr(); err != nil {
		causes = append(causes, "its maps cannot be saved: "+err.Error())
	}
	if s := m.Raft.Status(); s.Health == cluster.Stalled && strings.Contains(s.Err.Error(), "Raft log disk") || errors.Is(s.Err, raftlog.ErrFailed) {
		causes = append(causes, s.Err.Error())
	}
	return strings.Join(causes, "; ")
}

// damagedVolumes returns the volumes with dirty data that the journal cannot return, and the error of one.
func (m *Member) damagedVolumes() (volumes []uuid.UUID, err error) {
	for _, v := range m.opt.Engine.Volumes() {
		if _, damage := v.JournalDamage(); damage != nil {
			volumes, err = append(volumes, v.ID()), fmt.Errorf("volume %s: %w", v.Status().Config.Name, damage)
		}
	}
	return volumes, err
}

// checkJournalData also gives up the damaged replicas that the cluster can do without.
func (m *Member) checkJournalData() error {
	for _, v := range m.opt.Engine.Volumes() {
		v.ReviewJournalDamage()
	}
	_, err := m.damagedVolumes()
	return err
}
