package audit

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
)

func FuzzShorten(f *testing.F) {
	for _, padding := range []string{"", "db", "<", "\x00", "\xff", `"`, "é", "\u2028"} {
		f.Add(padding, uint16(1))
		f.Add(padding, uint16(100))
		f.Add(padding, uint16(30000))
	}
	f.Fuzz(func(t *testing.T, padding string, times uint16) {
		text := strings.Repeat(padding, min(int(times), 1<<16/max(1, len(padding))))
		request, _ := json.Marshal(map[string]any{"a": text, "b": []string{text}, "c": map[string]string{text: text}, "purge": true})
		long := api.AuditEntry{
			Time: time.Now(), Node: uuid.NewString(), Principal: strings.Repeat("p", 64), Role: api.RoleOperator,
			Remote: "[2001:db8:1111:2222:3333:4444:5555:6666]:65535", Action: "createGroupSnapshot", Outcome: "upgrade_incomplete",
			Path: "/v1/volumes/" + text, Request: string(request), AlreadyAbsent: true,
		}
		e := shorten(long)
		var fields struct{ Purge bool }
		line, _ := json.Marshal(e)
		if len(line) >= 2<<10 || json.Unmarshal([]byte(e.Request), &fields) != nil || !fields.Purge || !strings.HasPrefix(e.Path, "/v1/volumes/") {
			t.Errorf("%d bytes: %s", len(line), line)
		}
		if len(text) < 20 && e != long || shorten(e) != e {
			t.Errorf("a short entry was changed: %s", line)
		}
		if long.Request = text; !fits(shorten(long).Request, maxRequest) {
			t.Error("a request that is not JSON was not cut")
		}
	})
}
