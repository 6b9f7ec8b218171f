package e2e

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

// backupRecipe returns the block of commands in the manual that contains text.
func backupRecipe(t *testing.T, text string) string {
	page, err := os.ReadFile("../../../../docs/volumes/backups.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		if strings.Contains(block[1], text) {
			return block[1]
		}
	}
	t.Fatalf("the manual has no commands with %q", text)
	return ""
}

// The manual's script makes a full export and ten incremental ones. The reference is a file that gets
// the same writes as the volume.
func TestChainOfIncrementalExports(t *testing.T) {
	t.Parallel()
	need(t, "qemu-img", "qemu-io", "flock")
	g := newGateway(t, "--open").start()
	shell := func(script string) result {
		return execute(t, g.env, "bash", "-ec", `cd "$1"; export ISERGATE_API=$2; isergate() { "$0" "$@"; }; `+script, g.program, g.dir, g.api())
	}
	succeed := func(script string) {
		t.Helper()
		if r := shell(script); r.code != exitOK || strings.Contains(r.stderr, "warning") {
			t.Fatalf("%s: %+v", script, r)
		}
	}
	backUp := func(day string) string {
		return "date() { echo " + day + "; }; set -- db nightly; " + backupRecipe(t, "flock")
	}
	g.run("volume", "create", "db", "--size", "8MiB", "--target", target)
	succeed("mkdir nightly; truncate -s 8M disk")
	for night, commands := range []string{
		"write -P 1 0 6M",
		"write -P 2 64k 64k",
		"write -P 3 100864 64k, write -P 4 7M 512",
		"discard 1M 1M",
		"discard 3149824 20k, write -P 5 1028k 4k",
		"grow, write -P 6 8188k 8k, write -P 7 16380k 12k",
		"",
		"write -z 0 512, write -P 0 4M 128k",
		"discard 0 20M",
		"write -P 8 5M 2M, discard 6M 4k",
		"write -P 9 20479k 1k",
	} {
		commands, grow := strings.CutPrefix(commands, "grow, ")
		if grow {
			g.run("volume", "resize", "db", "20MiB")
			succeed("truncate -s 20M disk")
		}
		if commands != "" {
			g.onLUN(0, strings.Split(commands, ", ")...)
			succeed("qemu-io -f raw -c '" + strings.NewReplacer(", ", "' -c '", "discard", "write -z").Replace(commands) + "' disk")
		}
		succeed(backUp(fmt.Sprint(night)) + fmt.Sprintf(`qemu-img check $new.qcow2
			qemu-img compare -F raw $new.qcow2 ../disk
			qemu-img info $new.qcow2 | grep "($(stat -c %%s ../disk) bytes)"
			cp ../disk ../disk-%d`, night))
	}

	// A full disk fails the run, and leaves the chain and the snapshots as they were.
	g.onLUN(0, "write -P 10 0 2M")
	if r := shell("trap '' XFSZ; ulimit -f 512; " + backUp("full")); r.code == exitOK || !strings.Contains(r.stderr, "file too large") {
		t.Errorf("without space: %+v", r)
	}
	if left := g.snapshots("db"); len(left) != 1 || left[0].Name != "backup-10" {
		t.Errorf("snapshots: %+v", left)
	}
	succeed(`test "$(ls nightly | grep -c backup)" = 11`)

	files := strings.NewReplacer("monday", "backup-0", "tuesday", "backup-1", "wednesday", "backup-2", "thursday", "backup-3", "friday", "backup-4")
	restore := func(night int) string {
		return strings.NewReplacer("tuesday", fmt.Sprint("backup-", night), "db-restored", fmt.Sprint("r", night)).Replace(backupRecipe(t, "--follow-backing")) +
			fmt.Sprintf("cmp db.raw ../disk-%d; isergate volume export r%[1]d - | cmp - db.raw\n", night)
	}
	succeed("mv nightly moved; cd moved\n" + restore(10) + files.Replace(backupRecipe(t, "rebase")) + restore(7) + "cd ..; mv moved nightly")
	succeed(backUp("11") + "isergate volume export db ../now; qemu-img check $new.qcow2; qemu-img compare -F raw $new.qcow2 ../now")
}
