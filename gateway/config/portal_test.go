package config

import (
	"strings"
	"testing"
)

func TestPortalProvider(t *testing.T) {
	const text = "[fd00::1]:3260,transport=iser,provider=verbs"
	if p, err := ParsePortal(text); err != nil || p.Provider != ProviderVerbs || p.String() != text {
		t.Errorf("got %+v, %v", p, err)
	}
	for options, want := range map[string]string{
		"provider=verbs": "not loopback", "provider=roce": "use auto, verbs or iwarp", "provider=verbs,transport=tcp": "remove one", "provider=auto,provider=iwarp": "twice",
	} {
		if _, err := ParsePortal("127.0.0.1:3260," + options); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", options, err, want)
		}
	}
}
