package main

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestParseCredentials(t *testing.T) {
	want := api.MirrorCredentials{AccessKeyID: "AKIA", SecretAccessKey: "hunter2+/="}
	for text, fault := range map[string]string{
		"AWS_ACCESS_KEY_ID=AKIA\nAWS_SECRET_ACCESS_KEY=hunter2+/=\n":                            "",
		"# x\r\nexport AWS_ACCESS_KEY_ID='AKIA'\r\nexport AWS_SECRET_ACCESS_KEY=\"hunter2+/=\"": "",
		"[default]\naws_access_key_id = AKIA\naws_secret_access_key = hunter2+/=\n":             "",
		"AKIA:hunter2": "needs the lines",
		"aws_secret_access_key=hunter2\naws_secret_access_key=hunter2": "twice",
		"AWS_SESSION_TOKEN=hunter2":                                    "expire",
	} {
		got, err := parseCredentials(text)
		if fault == "" && (err != nil || got != want) || fault != "" && (err == nil || !strings.Contains(err.Error(), fault) || strings.Contains(err.Error(), "hunter2")) {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
}

func FuzzParseCredentials(f *testing.F) {
	f.Add("AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b")
	f.Fuzz(func(t *testing.T, text string) {
		if c, err := parseCredentials(text); err == nil && (c.AccessKeyID == "" || c.SecretAccessKey == "" || !strings.Contains(text, c.SecretAccessKey)) {
			t.Errorf("%q gave %v", text, c)
		}
	})
}

func TestMirrorCommands(t *testing.T) {
	s, dir := startShell(t), t.TempDir()
	s.ok("volume create v --size 1M")
	s.ok("mirror add far " + dir)
	s.ok("snapshot create v s --wait")
	s.ok("mirror wait far")
	s.ok("cost", "(mirror far)")
	s.ok("cost v", "(mirror far)")
	s.ok("mirror wait far --verify", " objects of 1 volume; replaced 0 corrupt and copied 0 missing.")

	var logs, settings []string
	_ = filepath.WalkDir(dir, func(path string, d fs.DirEntry, _ error) error {
		if !d.IsDir() && strings.Contains(path, "/log/") {
			logs = append(logs, path)
		} else if !d.IsDir() && strings.Contains(path, "/settings/") {
			settings = append(settings, path)
		}
		return nil
	})
	if err := errors.Join(os.Remove(settings[len(settings)-1]), os.Truncate(logs[len(logs)-1], 100)); err != nil {
		t.Fatal(err)
	}
	s.ok("mirror wait far --verify", "replaced 1 corrupt and copied 1 missing.")
}

func TestUnmeasuredLagIsUnknown(t *testing.T) {
	for state, want := range map[string]string{api.MirrorCurrent: "0s", api.MirrorUnknown: "unknown", api.MirrorFailing: "unknown"} {
		if got := mirrorLag(state, 0); got != want {
			t.Errorf("a mirror that is %s has the lag %s, want %s", state, got, want)
		}
	}
}
