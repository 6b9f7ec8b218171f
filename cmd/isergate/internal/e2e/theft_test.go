package e2e

import (
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
)

const securityPage, theftSection = "operate/security.md", "If something is stolen"

// robbedSite is the guide's site, with a copy of what a thief has taken from it.
type robbedSite struct{ *guideSite }

// step runs the block of a section of the security page that contains a command.
func (s robbedSite) step(machine, heading, command, variables string) {
	s.t.Helper()
	_, section, _ := strings.Cut(manualSection(s.t, securityPage, theftSection), "### "+heading+"\n")
	section, _, _ = strings.Cut(regexp.MustCompile(`(?m)^ +`).ReplaceAllString(section, ""), "### ")
	for _, block := range fenced(section, "sh") {
		if strings.Contains(block, command) {
			s.run(machine, " "+variables+"\n"+strings.NewReplacer("/etc/", "etc/", "replace-secrets", "replace-secrets --dir etc/isergate").Replace(block))
			return
		}
	}
	s.t.Fatalf("section %q has no block with %q", heading, command)
}

// remote returns the start of a command with a token and a ca.pem, whose paths are below the site.
func (s robbedSite) remote(machine, token, authority string) string {
	return fmt.Sprintf("%s --api https://%s --token-file %s/%s --api-ca %[3]s/%[5]s ", binary, s.ports[machine]["api"], s.dir, token, authority)
}

func (s robbedSite) want(works bool, command string) {
	s.t.Helper()
	var out []byte
	if !poll(time.Minute, func() bool {
		var err error
		out, err = exec.Command("timeout", "20", "sh", "-c", command).CombinedOutput()
		return (err == nil) == works
	}) {
		s.t.Fatalf("%s: want success = %t\n%s", command, works, out)
	}
}

// wantNewSecrets checks that a server has the secrets of first, and not those in the directory "stolen".
func (s robbedSite) wantNewSecrets(machine, first string) {
	s.t.Helper()
	token, authority := first+"/etc/isergate/api.token", machine+"/etc/isergate/ca.pem"
	s.want(true, s.remote(machine, token, authority)+"token list")
	s.want(false, s.remote(machine, "stolen/api.token", authority)+"token list")
	s.want(false, s.remote(machine, token, "stolen/ca.pem")+"token list")
}

// stolenLogin is a host's access to its first disk.
type stolenLogin struct{ target, initiator, secret string }

func (s robbedSite) loginOf(machine, host, volume string) stolenLogin {
	var a api.Attachment
	s.ask(machine, &a, "volume", "attach", volume, host)
	return stolenLogin{a.Target, a.Host, a.CHAP.Secret}
}

func (l stolenLogin) variables() string { return "IQN=" + l.target + " INITIATOR=" + l.initiator }

func (s robbedSite) open(machine string, l stolenLogin) string {
	return fmt.Sprintf("qemu-img info --object secret,id=s,data='%s' --image-opts driver=iscsi,transport=tcp,portal=%s,target=%s,lun=0,initiator-name=%s,user=isergate,password-secret=s",
		l.secret, s.ports[machine]["portal"], l.target, l.initiator)
}

const (
	tokenMisuse, replacingSecrets = "After a token's misuse", "Replace the secrets"

	hasNoServerFiles = "test ! -e etc/isergate/api.token -a ! -e etc/isergate/authority.key"
)

// newRobbedSite has two servers and a witness. The directory "stolen" has the files of a server.
func newRobbedSite(t *testing.T) robbedSite {
	testtier.System.Only(t)
	t.Parallel()
	s := robbedSite{newGuideSite(t, newReceiver(t).URL)}
	for machine, block := range guideBlocks(manualSection(t, guidePage, "Install the nodes")) {
		s.values["WITNESS"] = fmt.Sprint(machine == "gw3")
		s.run(machine, block)
	}
	s.run("gw1", "isergate host add db1 "+linuxInitiator+"; isergate volume create db --size 1MiB --host db1")
	s.run("gw3", hasNoServerFiles)
	s.run("gw1", "cp -rp etc/isergate ../stolen")
	return s
}

func TestProcedureAfterATokensMisuse(t *testing.T) {
	s := newRobbedSite(t)
	s.run("gw1", "umask 077; isergate volume create logs --size 1MiB; isergate token create alice --role admin >../alice")
	alice, second := s.remote("gw2", "alice", "gw1/etc/isergate/ca.pem"), s.remote("gw2", "second", "gw1/etc/isergate/ca.pem")
	s.want(true, "umask 077; "+alice+"token create second --role admin >"+s.dir+"/second")
	s.want(true, second+"host add intruder iqn.2026-01.test:intruder")
	intruder, host := s.loginOf("gw1", "intruder", "logs"), s.loginOf("gw1", "db1", "db")
	s.step("gw1", tokenMisuse, "token revoke", "TOKEN=alice")
	s.step("gw1", tokenMisuse, "token revoke", "TOKEN=second")
	s.want(true, s.open("gw2", intruder))
	s.want(true, s.open("gw2", host))
	s.step("gw1", tokenMisuse, "acl remove", intruder.variables())
	s.step("gw1", tokenMisuse, "acl add", host.variables())
	for _, access := range []string{alice + "token list", second + "token list", s.open("gw2", intruder), s.open("gw2", host)} {
		s.want(false, access)
	}
	host = s.loginOf("gw1", "db1", "db")
	s.want(true, s.open("gw2", host))
}

// The thief of a witness can read the servers' secrets in the site's record.
func TestProcedureAfterANodesTheft(t *testing.T) {
	s := newRobbedSite(t)
	s.kill("gw3")
	s.run("gw1", strings.Replace(quotedCommand(t, securityPage, theftSection, "isergate config set"), "FILE", "etc/isergate/credentials", 1))
	s.run("gw3", `rm -r data etc/isergate
until ssh gw1 isergate cluster list | grep down; do sleep 1; done
ssh gw1 isergate cluster token --keys | isergate init --join - --replace gw3
systemctl enable --now isergate
isergate status --wait 4min --check
`+hasNoServerFiles)
	s.step("gw1", "After a node's theft", "rotate-authority", "")
	s.step("gw1", replacingSecrets, "replace-secrets", "")
	s.step("gw2", replacingSecrets, "replace-secrets -", "")
	s.step("gw1", replacingSecrets, "webhook.url", "WEBHOOK="+newReceiver(t).URL)
	s.wantNewSecrets("gw1", "gw1")
	s.wantNewSecrets("gw2", "gw1")
}

func TestProcedureAfterABreakIn(t *testing.T) {
	s := newRobbedSite(t)
	host := s.loginOf("gw1", "db1", "db")
	s.run("gw1", "isergate volume wait db --level object; isergate recovery check") // it brings the record up to date
	for _, name := range guideNodes {
		s.kill(name)
	}
	s.run("dr", `BUCKET=URL
isergate init --bucket "$BUCKET" --key-file ../stolen/master.key --credentials-file ../stolen/credentials
cmp etc/isergate/api.token ../stolen/api.token`)
	s.step("dr", "After a break-in", "recovery rebuild", "")
	s.wantNewSecrets("dr", "dr")
	s.want(true, s.open("dr", host))
	s.step("dr", tokenMisuse, "acl add", host.variables())
	s.want(false, s.open("dr", host))
}
