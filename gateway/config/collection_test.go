package config

import (
	"strings"
	"testing"
)

func TestStorageFaults(t *testing.T) {
	for text, want := range map[string]string{
		"gc: {grace: -1s}":                          "gc.grace",
		"scrub: {interval: 1ms}":                    "scrub.interval",
		"encryption: {key_file: a, key_command: b}": "remove one of them",
	} {
		if _, err := Load(write(t, text), Flags{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v", text, err)
		}
	}
}
