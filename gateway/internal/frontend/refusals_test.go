package frontend

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/events"
	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/iscsi/pdu"
)

func TestEveryRefusalIsListed(t *testing.T) {
	for status := pdu.LoginStatus(0x0200); status <= 0x0310; status++ {
		f := &Frontend{events: events.New(slog.New(slog.DiscardHandler))}
		f.LoginRefused(iscsi.Refusal{Initiator: "i", Target: "t", Status: status, Reason: "key\n" + strings.Repeat("x", 9000)})
		list := f.RefusedLogins()
		if len(list) != 1 || list[0].Reason == "" || list[0].Detail == "" || len(list[0].Detail) > maxNameBytes {
			t.Fatalf("status %v: %+v", status, list)
		}
		told := f.events.All()
		if passing := list[0].Reason == api.RefusedUnavailable; passing != (len(told) == 0) || !passing && strings.Contains(told[0].Text, "\n") {
			t.Errorf("status %v: events %+v", status, told)
		}
		if f.LoginEnded("i", "t", "", pdu.LoginSuccess); len(f.RefusedLogins()) > 0 {
			t.Errorf("status %v: the refusal outlasts a login", status)
		}
	}
}

func TestConnectionsWithoutNamesAreListedByAddress(t *testing.T) {
	f := &Frontend{events: events.New(slog.New(slog.DiscardHandler))}
	for _, address := range []string{"10.0.0.1:1", "10.0.0.2:1", "10.0.0.1:2"} {
		f.LoginRefused(iscsi.Refusal{Address: address, Status: pdu.LoginOutOfResources, Reason: "too many logins in progress"})
	}
	if list := f.RefusedLogins(); len(list) != 2 || list[1].Count != 2 || !strings.HasSuffix(list[1].Detail, "iscsi.max_logins") {
		t.Errorf("%+v", list)
	}
}
