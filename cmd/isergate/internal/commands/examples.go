package commands

import (
	"strings"

	"github.com/spf13/cobra"
)

// examples has the arguments of each command's examples, with the usual case first. They follow any
// that the command defines itself. Every daily command needs one.
var examples = map[string][]string{
	"demo":             {"", "kill"},
	"status":           {"", "--check --wait=2min", "--ready --wait=10min"},
	"problem list":     {"", "--details"},
	"problem silence":  {"all --for 2h --reason 'switch upgrade'", "all --undo"},
	"dashboard":        {""},
	"events":           {"--since 2h", "db --follow"},
	"cluster maintain": {"gw2", "gw2 --for 4h --wait=10min"},
	"cluster drain":    {"gw2 --wait=1h", "gw2 --undo"},
	"host add":         {"db1 iqn.1993-08.org.debian:01:5a3c9e1f --transport iser"},
	"host set":         {"db1 --transport iser", "kvm1 --kind libvirt-multipath"},
	"host connect":     {"db1 | ssh root@db1 sh", "kvm1 --volume web", "esx1 --for esxi"},
	"host list":        {"", "--sort throughput"},
	"volume create":    {"db --size 100GiB --host db1", "ledger --size 20GiB --durability offsite --history 1d --protect"},
	"volume list":      {"--label tier=gold", "--sort iops", "--coverage --without snapshot", "--deleted"},
	"volume show":      {"db"},
	"volume set":       {"db --history 7d --protect", "db --max-iops 5000", "db --label tier=gold --label trial-"},
	"volume resize":    {"db 200GiB", "db +50GiB"},
	"volume attach":    {"db db1", "db@before-upgrade backup1"},
	"volume delete":    {"db-test --purge-after 7d", "scratch --purge"},
	"volume move":      {"db gw2", "db --undo"},
	"volume clone":     {"db@before-upgrade db-test", "db old --at 13:05 --host db1"},
	"volume revert":    {"db --at '10m ago'", "db@before-upgrade --released"},
	"snapshot create":  {"db before-upgrade", "db,db-log month-end --wait"},
	"snapshot list":    {"", "db"},
	"recovery check":   {"", "db db-log", "--last"},
	"recovery drill":   {"'s3://my-bucket/site1?region=eu-central-1' --key-file master.key"},
	"recovery rebuild": {"", "--standalone"},
}

func addExamples(root *cobra.Command) {
	for path, lines := range examples {
		cmd, _ := lookUp(root, path)
		for _, args := range lines {
			cmd.Example += "\n  " + strings.TrimSpace("isergate "+path+" "+args)
		}
		cmd.Example = strings.TrimPrefix(cmd.Example, "\n")
	}
}
