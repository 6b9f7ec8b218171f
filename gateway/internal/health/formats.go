package health

import (
	"net/http"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

const (
	// maxChatText fits Discord's 2,000 characters, the lowest limit among the receivers.
	maxChatText = 1900
	// Alertmanager resolves an alert that is not repeated. alertLife outlasts a restart or failover.
	repeatEvery, alertLife = time.Minute, 15 * time.Minute
)

var (
	// markup escapes what chat services would read as a link or a mention.
	markup = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;", "@", "@\u200b", "[", "[\u200b")
	// bareMarkup does so for services that would show the entities.
	bareMarkup = strings.NewReplacer("<", "<\u200b", "@", "@\u200b", "](", "]\u200b(")
)

type object = map[string]any

// render returns the request for a message in a webhook.format. m.Text is plain.
func render(format string, m message) (body string, header http.Header) {
	header = http.Header{"Content-Type": {"application/json"}, "User-Agent": {"isergate"}}
	chat := clip(bareMarkup.Replace(m.Text), maxChatText)
	switch format {
	case "slack":
		return encode(object{"text": markup.Replace(m.Text)}), header
	case "googlechat":
		header.Set("Content-Type", "application/json; charset=UTF-8")
		return encode(object{"text": chat}), header
	case "discord":
		return encode(object{"content": chat, "allowed_mentions": object{"parse": []string{}}}), header
	case "teams":
		card := object{
			"$schema": "http://adaptivecards.io/schemas/adaptive-card.json", "type": "AdaptiveCard", "version": "1.2",
			"body": []object{{"type": "TextBlock", "text": chat, "wrap": true}},
		}
		return encode(object{"type": "message", "attachments": []object{{"contentType": "application/vnd.microsoft.card.adaptive", "content": card}}}), header
	case "ntfy":
		header.Set("Content-Type", "text/plain; charset=utf-8")
		if m.Problem != nil && m.Event != "closed" && m.Problem.Severity == api.SeverityCritical {
			header.Set("X-Priority", "high")
		}
		return clip(m.Text, maxChatText), header
	case "alertmanager":
		return encode([]object{alert(m)}), header
	}
	m.Text = markup.Replace(m.Text)
	return encode(m), header
}

// alert describes a message to Alertmanager. Its labels identify it, so they omit the sender, which
// changes in a failover. After a change of severity, the former alert times out.
func alert(m message) object {
	p := m.Problem
	if p == nil {
		return object{"labels": object{"alertname": "IsergateTest", "severity": api.SeverityNotice}, "annotations": object{"summary": m.Text}}
	}
	end := time.Now().UTC().Add(alertLife)
	if m.Event == "closed" {
		end = m.Time
	}
	start := p.Since
	if start.After(end) { // by a wrong clock; Alertmanager would refuse it for ever
		start = end
	}
	return object{
		"labels":      object{"alertname": "IsergateProblem", "site": m.site, "code": p.Code, "problem": p.ID, "severity": p.Severity},
		"annotations": object{"summary": p.Summary, "description": p.Advice(), "node": m.Node},
		"startsAt":    start, "endsAt": end,
	}
}

// clip shortens a text to about limit bytes.
func clip(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit], "") + "..."
}
