package health

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
)

// announced is a monitor with a receiver and a clock of its own.
type announced struct {
	*announcer
	t      *testing.T
	now    time.Time
	bodies chan string
}

func newAnnounced(t *testing.T, format string) *announced {
	m := newMonitor(t, t.TempDir(), "")
	a := &announced{m.announcer(m.opt.Ledger.shared, openPrefix), t, time.Now(), make(chan string, 100)}
	hook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		a.bodies <- string(body)
	}))
	t.Cleanup(hook.Close)
	m.opt.Webhook = func() config.Webhook { return config.Webhook{URL: hook.URL, Format: format} }
	return a
}

// minute lets problems last for a minute, and expects a number of messages.
func (a *announced) minute(messages int, problems ...api.Problem) (last string) {
	a.t.Helper()
	for end := a.now.Add(time.Minute); a.now.Before(end); a.now = a.now.Add(evaluateEvery) {
		a.step(a.t.Context(), a.now, problems)
	}
	if len(a.bodies) != messages {
		a.t.Fatalf("%d messages, want %d", len(a.bodies), messages)
	}
	for range messages {
		last = <-a.bodies
	}
	return last
}

func TestFormats(t *testing.T) {
	for format, want := range map[string]string{
		"slack": `{"text":"T"}`, "googlechat": `{"text":"T"}`, "ntfy": "T",
		"discord": `{"allowed_mentions":{"parse":[]},"content":"T"}`,
		"teams": `{"attachments":[{"content":{"$schema":"http://adaptivecards.io/schemas/adaptive-card.json","body":[{"text":"T","type":"TextBlock","wrap":true}],` +
			`"type":"AdaptiveCard","version":"1.2"},"contentType":"application/vnd.microsoft.card.adaptive"}],"type":"message"}`,
	} {
		if got, _ := render(format, message{Text: "T"}); got != want {
			t.Errorf("%s: %s", format, got)
		}
		for _, active := range []string{"<users/all>", "@everyone", "[x](y)"} {
			if got, _ := render(format, message{Text: active}); strings.Contains(got, encode(active)) {
				t.Errorf("%s passes markup on: %s", format, got)
			}
		}
	}
	if got, _ := render("discord", message{Text: strings.Repeat("€", 3000)}); len(got) > 2000 {
		t.Errorf("%d bytes for Discord", len(got))
	}
}

func TestAlertmanagerIsRemindedUntilTheEnd(t *testing.T) {
	type alerts []struct {
		Labels           map[string]string
		StartsAt, EndsAt time.Time
	}
	a := newAnnounced(t, "alertmanager")
	p := api.Problem{ID: "node_down:a", Code: api.ProblemNodeDown, Severity: api.SeverityWarning, Since: a.now.AddDate(5, 0, 0)}
	a.minute(1, p)
	open, ended := (*decode[alerts](a.minute(1, p)))[0], a.now
	closed := (*decode[alerts](a.minute(2)))[0]
	if encode(open.Labels) != encode(closed.Labels) || !open.EndsAt.After(ended) || !closed.EndsAt.Equal(ended) || closed.StartsAt.After(ended) {
		t.Errorf("%+v, then %+v", open, closed)
	}
	a.minute(0)
}

func TestRefusalIsQuotedWithoutSecrets(t *testing.T) {
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, "no_text\x1b at "+r.RequestURI+strings.Repeat(".", 9000), http.StatusBadRequest)
	}))
	defer hook.Close()
	got := fmt.Sprint(newMonitor(t, t.TempDir(), hook.URL+"/secret1?key=secret2").TestWebhook(t.Context()))
	if !strings.Contains(got, `no_text\x1b`) || strings.Contains(got, "secret") || len(got) > 500 {
		t.Error(got)
	}
}

func TestDroppedMessageIsAFailure(t *testing.T) {
	for format, drop := range map[string]http.HandlerFunc{
		"discord": func(w http.ResponseWriter, r *http.Request) {
			if r.URL.RawQuery == "thread_id=7&wait=true" && strings.HasPrefix(r.UserAgent(), "DiscordBot (") {
				w.WriteHeader(http.StatusBadRequest)
			}
		},
		"teams": func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "endpoint returned HTTP error 429") },
	} {
		m := newAnnounced(t, format).m
		if err := m.TestWebhook(t.Context()); err != nil {
			t.Errorf("%s: %v", format, err)
		}
		hook := httptest.NewServer(drop)
		t.Cleanup(hook.Close)
		m.opt.Webhook = func() config.Webhook {
			return config.Webhook{URL: hook.URL + "/api/webhooks/1/t?thread_id=7", Format: format}
		}
		if m.TestWebhook(t.Context()) == nil {
			t.Errorf("%s: the message counts as delivered", format)
		}
	}
}
