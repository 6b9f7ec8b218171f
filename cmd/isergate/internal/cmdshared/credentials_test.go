package cmdshared

import (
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
		got, err := ParseCredentials(text)
		if fault == "" && (err != nil || got != want) || fault != "" && (err == nil || !strings.Contains(err.Error(), fault) || strings.Contains(err.Error(), "hunter2")) {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
}

func FuzzParseCredentials(f *testing.F) {
	f.Add("AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b")
	f.Fuzz(func(t *testing.T, text string) {
		if c, err := ParseCredentials(text); err == nil && (c.AccessKeyID == "" || c.SecretAccessKey == "" || !strings.Contains(text, c.SecretAccessKey)) {
			t.Errorf("%q gave %v", text, c)
		}
	})
}
