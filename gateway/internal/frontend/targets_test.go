package frontend

import (
	"errors"
	"testing"

	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/scsi"
)

type withoutQuorum struct{ SinglePath }

func (withoutQuorum) Ready() error { return errors.New("no quorum") }

// A member's old catalogue has targets, but their volumes are not listed yet. A host that logged in
// would be told that its LUNs do not exist.
func TestNoLoginBeforeTheCatalogueIsCurrent(t *testing.T) {
	const initiator, name = "iqn.2026-11.com.example:i", "iqn.2026-11.com.example:t"
	f, err := listening(t)
	if err != nil {
		t.Fatal(err)
	}
	f.targets[name] = &target{catalog.Target{Name: name, ACLs: []catalog.ACL{{Initiator: initiator}}}, scsi.NewInventory()}
	if _, err := f.Authorize(t.Context(), initiator, name); err != nil {
		t.Fatal(err)
	}
	f.paths = withoutQuorum{}
	if _, err := f.Authorize(t.Context(), initiator, name); !errors.Is(err, iscsi.ErrUnavailable) {
		t.Errorf("got %v, want a refusal that the host retries", err)
	}
}
