package connect

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

// A function stands in for esxcli. It lists an iSER adapter once one has been added.
func TestESXiOverISER(t *testing.T) {
	const esxcli = `esxcli() {
	case "$*" in
	"iscsi adapter list") echo 'vmhba64 iscsi_vmk online'; [ -z "$added" ] || echo 'vmhba65 iser unbound' ;;
	"rdma iser add") added=yes; echo "$*" ;;
	*) echo "$*" ;;
	esac
}
`
	const steps = `iscsi adapter set --adapter=vmhba65 --name=iqn.h
iscsi networkportal add --adapter=vmhba65 --nic=vmk1
iscsi adapter discovery statictarget add --adapter=vmhba65 --address=a:3260 --name=iqn.t
storage core adapter rescan --adapter=vmhba65
`
	text, err := Text("esxi-iser", Host{Target: api.Target{Name: "iqn.t"}, Initiator: "iqn.h", Portals: []string{"a:3260"}})
	if err != nil || !strings.Contains(text, "not been tested") {
		t.Fatalf("%v: want a warning that it is untested in:\n%s", err, text)
	}
	for variables, want := range map[string]string{"ISER_VMK=vmk1": "rdma iser add\n" + steps, "ISER_VMK=vmk1 added=yes": steps, "ISER_VMK=": ""} {
		out, err := exec.Command("sh", "-ec", variables+"\n"+esxcli+text).Output()
		if string(out) != want || (err != nil) != (want == "") {
			t.Errorf("with %s: %v, and the commands:\n%swant:\n%s", variables, err, out, want)
		}
	}
}
