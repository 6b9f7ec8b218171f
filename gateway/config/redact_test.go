package config

import (
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// "doctor" reads a running gateway's configuration in this form.
func TestConfigSurvivesYAML(t *testing.T) {
	c, _, _ := Parse([]byte(full))
	text, err := yaml.Marshal(c.WithoutSecrets())
	var back Config
	if err == nil {
		err = yaml.Unmarshal(text, &back)
	}
	if changed := strings.Join(Diff(c, back), " "); err != nil || changed != "webhook.url" {
		t.Errorf("changed %q: %v", changed, err)
	}
}

func TestInvalidNameAndWebhook(t *testing.T) {
	for key, c := range map[string]Config{
		"name":               {Name: "a b"},
		"webhook.url":        {Webhook: Webhook{URL: "hooks.example.com/secret"}},
		"webhook.token_file": {Webhook: Webhook{TokenFile: "/t"}},
	} {
		c.DataDir = "/d"
		if faults := c.Complete(); len(faults) != 1 || faults[0].Key != key || strings.Contains(faults[0].Text, "secret") {
			t.Errorf("%s: %+v", key, faults)
		}
	}
}
