package cli

import (
	"io"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cmd/isergate/internal/clitest"
)

const environmentSample = `# A=comment
; B=comment
export C=skipped
PLAIN=first
  PLAIN = a "b" $c #d ` + "\r" + `
EMPTY=
SINGLE='a\"
D=b'
DOUBLE="a\"\n\$ " 'b'
LONG=a\
b\\`

func TestParseEnvironment(t *testing.T) {
	want := map[string]string{"PLAIN": `a "b" $c #d`, "EMPTY": "", "SINGLE": "a\\\"\nD=b", "DOUBLE": `a"\n$ b`, "LONG": `ab\`}
	if got := parseEnvironment(environmentSample); !maps.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

func FuzzParseEnvironment(f *testing.F) {
	f.Add(environmentSample)
	f.Add("A=\x00\nB=\"\\")
	f.Fuzz(func(t *testing.T, text string) {
		for name, value := range parseEnvironment(text) {
			again := parseEnvironment(name + `="` + strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\r", "\r\"\"").Replace(value) + `"`)
			if strings.Contains(value, "\x00") || len(again) != 1 || again[name] != value {
				t.Errorf("%s=%q reads back as %q", name, value, again)
			}
		}
	})
}

// installService gives the test the files of a service, and a user without credentials.
func installService(t *testing.T) (home string) {
	home = t.TempDir()
	for _, name := range append([]string{"AWS_REGION", "ISERGATE_API"}, CredentialVariables...) {
		t.Setenv(name, "")
	}
	t.Setenv("HOME", home)
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	serviceCredentials, serviceEnvironment = filepath.Join(home, "credentials"), filepath.Join(home, "environment")
	t.Cleanup(func() { serviceCredentials, serviceEnvironment = packagedCredentials, packagedEnvironment })
	if err := os.WriteFile(serviceEnvironment, []byte("AWS_REGION=service\nAWS_SESSION_TOKEN=service\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return home
}

func TestCommandsFindTheServiceEnvironment(t *testing.T) {
	for _, command := range []string{
		"bucket inspect file://DIR", "bucket copy file://DIR file://DIR", "bucket purge file://DIR " + uuid.Max.String(),
		"cluster recover --data-dir DIR", "doctor --config DIR",
	} {
		missing := filepath.Join(installService(t), "missing")
		cmd := clitest.Tree(io.Discard, io.Discard)
		cmd.SetArgs(strings.Fields(strings.ReplaceAll(command, "DIR", missing)))
		err := cmd.ExecuteContext(t.Context())
		if os.Getenv("AWS_SHARED_CREDENTIALS_FILE") != serviceCredentials || os.Getenv("AWS_REGION") != "service" {
			t.Errorf("%s ran without the service's settings: %v", command, err)
		}
	}
}

func TestOwnCredentialsWin(t *testing.T) {
	c := &Env{Stdout: io.Discard, Stderr: io.Discard}
	if err := os.MkdirAll(filepath.Join(installService(t), ".aws/credentials"), 0o700); err != nil {
		t.Fatal(err)
	}
	if c.DefaultToServiceEnvironment(); CredentialsInEnvironment() {
		t.Error("the service's credentials replaced ~/.aws")
	}
	installService(t)
	t.Setenv("AWS_ACCESS_KEY_ID", "own")
	if c.DefaultToServiceEnvironment(); os.Getenv("AWS_REGION") != "" {
		t.Error("a user with keys got the service's settings")
	}
	if c.UseServiceEnvironment(); os.Getenv("AWS_REGION") != "service" || os.Getenv("AWS_SESSION_TOKEN") != "" {
		t.Error("want the service's region, but not its session token with the user's key")
	}
}
