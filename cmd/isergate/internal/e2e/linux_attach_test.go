package e2e

import (
	"fmt"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
)

// A host follows gateway/api/README.md, and is then detached without its cooperation.
func TestLinuxAttach(t *testing.T) {
	testtier.Lab.Only(t)
	t.Parallel()
	l := newLinux(t)
	for _, transport := range []string{"tcp", "iser"} {
		l.step("forced detach", transport, true, (*linux).forcedDetach)
	}
}

func (l *linux) forcedDetach(transport string) {
	g, volume := l.gateway, "attached-"+transport
	g.run("volume", "create", volume, "--size", "4MiB")
	attach := func() (script string) {
		var a api.Attachment
		g.json(&a, "volume", "attach", volume, linuxInitiator, "--exclusive")
		return reuseFunctions + fmt.Sprintf("target=%s portal=%s lun=%d naa=%s user=%s secret=%s", a.Target, a.Portals[0].Address, a.LUN, a.NAA, a.CHAP.User, a.CHAP.Secret) + `
scan() {
	echo "- - $lun" >$(echo /sys/class/iscsi_session/$(sessions $transport $target)/device/../scsi_host/*/scan)
	until_true 60 disk $transport $target $lun
	disk=$(disk $transport $target $lun)
	grep -qx naa.$naa /sys/block/${disk##*/}/device/wwid
}
`
	}
	first := attach()
	l.run(transport, first+`
node $transport $portal $target node.session.scan=manual node.session.auth.authmethod=CHAP node.session.auth.username=$user node.session.auth.password=$secret
iscsiadm -m node -I $(interface $transport) -p $portal -T $target --login
scan
put $disk before`)
	g.run("volume", "detach", volume, linuxInitiator)
	l.run(transport, first+"refused $(disk $transport $target $lun) 'after the detach'")
	l.run(transport, attach()+"scan; holds $disk before")
	l.run(transport, first+"refused $(disk $transport $target $lun) 'after the next attach'")
}
