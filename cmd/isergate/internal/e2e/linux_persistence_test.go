package e2e

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/lab"
	"github.com/isergate/isergate/iser/lab/labtest"
)

// What the kernel's initiator, a file system on it, and sg3-utils see of each policy when the gateway is killed, and when its cache is gone too.

const policyTarget = "iqn.2026-11.io.isergate:policies"

// policyScript changes each disk in four stages, each in a mebibyte of its own. All disks are changed alike: /run/model is what they should be.
const policyScript = `
target=` + policyTarget + `
# material: what the stages write, and what they should leave.
material() {
	local i
	dd if=/dev/urandom of=/run/old bs=1M count=4 status=none
	dd if=/dev/urandom of=/run/new bs=64k count=1 status=none
	dd if=/dev/urandom of=/run/block bs=512 count=1 status=none
	cp /run/block /run/same
	for i in {1..7}; do cat /run/same /run/same >/run/twice; mv /run/twice /run/same; done
	{ head -c 4096 /run/new; head -c 4096 /run/same; } >/run/compare
	cp /run/old /run/model
	{ cat /run/new /run/same; dd if=/dev/zero bs=64k count=2 status=none; head -c 4096 /run/same; } >/run/changed
	for i in 0 2 3; do dd if=/run/changed of=/run/model bs=1M seek=$i conv=notrunc status=none; done
	{ cat /run/new /run/new; head -c 4096 /run/same; } >/run/changed
	dd if=/run/changed of=/run/model bs=1M seek=1 conv=notrunc status=none
}

# change DISK AREA: every command that changes blocks, in the order of its five regions of 64 KiB.
change() {
	local d=$1 lba=$(($2 * 2048))
	dd if=/run/new of=$d bs=64k seek=$((lba / 128)) oflag=direct conv=notrunc status=none
	sg_write_same --16 --in=/run/block --lba=$((lba + 128)) --num=128 $d
	sg_write_same --16 --unmap --lba=$((lba + 256)) --num=128 $d
	sg_unmap --force --lba=$((lba + 384)) --num=128 $d
	swap $d $((lba + 512))
}

# swap DISK LBA [OPTION]: COMPARE AND WRITE of eight blocks, written right before.
swap() {
	dd if=/run/new of=$1 bs=4k seek=$(($2 / 8)) count=1 oflag=direct conv=notrunc status=none
	sg_compare_and_write --in=/run/compare --lba=$2 --num=8 --xferlen=8192 ${3-} $1
}

# stages DISK: what asks for the flush level, in three ways: a flush, FUA, and the write cache switched off, where there is one.
stages() {
	local d=$1 cached=
	dd if=/run/old of=$d bs=1M oflag=direct conv=notrunc status=none
	change $d 0
	sg_sync $d
	sg_dd if=/run/new of=$d bs=512 seek=2048 oflag=fua,sgio blk_sgio=1 >/dev/null 2>&1
	dd if=/run/new of=$d bs=64k seek=17 oflag=direct,dsync conv=notrunc status=none
	swap $d 2304 --fua
	if sg_modes --page=8 $d | grep -q ' 08 12 04 '; then cached=1; fi
	[ ! $cached ] || wce $d 0
	change $d 2
	[ ! $cached ] || wce $d 4
}

# wce DISK BIT: MODE SELECT of byte 2 of the caching page.
wce() {
	local rest=,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0,0
	sg_wr_mode --dbd --page=8 --mask=0,0,4$rest --contents=8,12,$2$rest $1
	sg_modes --page=8 $1 | grep -q " 08 12 0$2 "
}

# judge DISK: for each area a word with a + for each region that is as in the model, and a - for one that is not.
judge() {
	until_true 120 dd if=$1 of=/run/image bs=4M count=1 iflag=direct status=none
	{ cmp -l /run/image /run/model || true; } | awk '
		{ other[int(($1 - 1) / 65536)] = 1 }
		END { for (r = 0; r < 64; r++) if (r % 16 < 5) printf "%s%s", r in other ? "-" : "+", r % 16 == 4 ? " " : "" }'
}

# flush DISK: two flushes, with the sense data of one that fails.
flush() {
	local status i
	for i in 1 2; do
		status=0
		sg_sync -v $1 >/run/sync 2>&1 || status=$?
		sed -n 's/.*Additional sense: //p' /run/sync
		echo "flush $status"
	done
}
`

// policyVolume is a volume and how the kernel's initiator found it.
type policyVolume struct {
	name, ack, flush string
	lun              int
	generation       uint64
}

// linuxPolicies are the volumes of a guest's target.
func (l *linux) linuxPolicies() (volumes []*policyVolume) {
	for i, ack := range levels {
		for _, flush := range levels[i:] {
			name := ack + "-" + flush
			if !testtier.Lab.On() && !slices.Contains([]string{"memory-local", "local-object"}, name) {
				continue
			}
			v := &policyVolume{name, ack, flush, len(volumes), 1}
			l.gateway.run("volume", "create", name, "--size", "4MiB", "--ack", ack, "--flush", flush, "--target", policyTarget, "--lun", fmt.Sprint(v.lun))
			volumes = append(volumes, v)
		}
	}
	return volumes
}

// each is a script that does something to each disk: its words find the disk in $d and the volume's name in $v.
func each(volumes []*policyVolume, words string) string {
	var b strings.Builder
	for _, v := range volumes {
		fmt.Fprintf(&b, "v=%s d=$(disk $transport $target %d)\n%s\n", v.name, v.lun, words)
	}
	return b.String()
}

func TestLinuxPolicies(t *testing.T) {
	t.Parallel()
	guest := bootGuest(t, lab.Options{})
	portal := freeAddress(t)
	g := newGateway(t, "--open")
	g.args[slices.Index(g.args, "--portal")+1] = portal + ",advertise=" + labtest.Portal(t, portal)
	l := &linux{guest, t, g.start()}
	guest.Run("rnic; initiator")
	volumes := l.linuxPolicies()
	for i, policy := range []string{"memory local", "local object"} {
		ack, flush, _ := strings.Cut(policy, " ")
		g.run("volume", "create", "fs-"+flush, "--size", "64MiB", "--ack", ack, "--flush", flush, "--target", policyTarget, "--lun", fmt.Sprint(len(volumes)+i))
	}
	transport := "tcp"
	run := func(script string) string { l.t.Helper(); return l.run(transport, policyScript+script) }
	run(fmt.Sprintf("enter\nfs_local=%d fs_object=%d\n", len(volumes), len(volumes)+1) + `
until_true 60 disk $transport $target $fs_object
for fs in local object; do
	lun=fs_$fs
	d=$(disk $transport $target ${!lun})
	# Lazy initialization flushes at a random time and ignores the result, which would use up the report.
	mkfs.ext4 -q -F -E lazy_itable_init=0 $d
	mkdir -p /mnt/$fs
	mount -o noinit_itable $d /mnt/$fs
done`)

	for _, fault := range []string{"kill", "loss"} {
		survivor := map[string]string{"kill": "local", "loss": "object"}[fault]
		t.Run(fault, func(t *testing.T) {
			outer := l.t
			l, g.t = &linux{guest.On(t), t, g}, t
			if fault == "kill" {
				l.decodes(transport, volumes[0])
			}
			defer func() { l, g.t = &linux{guest, outer, g}, outer }()
			run(`
material
for fs in local object; do dd if=/dev/urandom of=/mnt/$fs/file bs=64k count=5 conv=fsync status=none; done
sha256sum /mnt/*/file >/run/sums
` + each(volumes, "stages $d"))
			bucket := filepath.Join(g.dir, "bucket")
			if fault == "loss" {
				if err := os.Rename(bucket, bucket+".away"); err != nil {
					t.Fatal(err)
				}
			}
			var unflushed []*policyVolume
			for _, v := range volumes {
				if fault == "kill" || v.ack != "object" {
					unflushed = append(unflushed, v)
				}
			}
			run(each(unflushed, "change $d 3"))
			g.kill()
			if fault == "loss" {
				for _, part := range []string{"journal", "maps", "readcache"} {
					if err := os.Rename(filepath.Join(g.data(), part), filepath.Join(g.dir, part)); err != nil {
						t.Fatal(err)
					}
				}
				if err := os.Rename(bucket+".away", bucket); err != nil {
					t.Fatal(err)
				}
			}
			g.start()
			out := run(each(volumes, "echo $v $(judge $d) $(flush $d)"))
			lines := strings.Split(strings.TrimSpace(out), "\n")
			if len(lines) != len(volumes) {
				t.Fatal(out)
			}
			const kept = `[+]{5} `
			for i, v := range volumes {
				want := v.name + " "
				switch {
				case fault == "loss" && v.ack == "object": // nothing was written while the bucket was away
					want += kept + kept + kept + "-{5} "
				case reaches(v.ack, survivor):
					want += kept + kept + kept + kept
				case reaches(v.flush, survivor) && fault == "loss":
					want += kept + kept + kept + "-{5} "
				case reaches(v.flush, survivor):
					want += kept + kept + kept + "[+]*-* "
				default:
					want += ".*"
				}
				if fault == "loss" || v.ack == "memory" {
					v.generation++
					want += "Write error - auto reallocation failed flush 3 flush 0"
				} else {
					want += "flush 0 flush 0"
				}
				if !regexp.MustCompile("^" + want + "$").MatchString(lines[i]) {
					t.Errorf("after the fault: %s\nwant %s", lines[i], want)
				}
				if got := g.show(v.name).Generation; got != v.generation {
					t.Errorf("%s: generation %d, want %d", v.name, got, v.generation)
				}
			}
			// A file system hears of a loss too: its first flush fails, though the kernel repeats some commands by itself.
			for _, fs := range []string{"local", "object"} {
				loss, kept := fault == "loss" || fs == "local", reaches(fs, survivor)
				out := run(fmt.Sprintf("fs=%s kept=%v\n", fs, kept) + `
dir=/mnt/$fs d=$(findmnt -n -o SOURCE /mnt/$fs)
echo 3 >/proc/sys/vm/drop_caches
if $kept; then grep $fs/ /run/sums | sha256sum -c; fi
if dd if=/dev/urandom of=$dir/more bs=4k count=1 conv=fsync status=none; then echo first flush: good; else echo first flush: failed; fi
umount $dir
if $kept; then
	e2fsck -p -f $d || [ $? = 1 ]
	mount -o noinit_itable $d $dir
	grep $fs/ /run/sums | sha256sum -c
	dd if=/dev/urandom of=$dir/more bs=4k count=1 conv=fsync status=none
fi`)
				if strings.Contains(out, "first flush: failed") != loss || kept && strings.Count(out, "/file: OK") != 2 {
					t.Errorf("%s: writes were lost: %v; the file system on it:\n%s", fs, loss, out)
				}
			}
		})
	}
	t.Run("without flushes", func(t *testing.T) { linuxWithoutFlushes(t, guest.On(t)) })
}

// decodes has sg3-utils read both pages of a volume, in each of its forms, and decode read them.
func (l *linux) decodes(transport string, v *policyVolume) {
	l.t.Helper()
	out := l.run(transport, policyScript+fmt.Sprintf("d=$(disk $transport $target %d)\n", v.lun)+`
sg_sync $d
for form in -H -HH --raw; do
	for page in "sg_vpd --page=0xc0" "sg_logs --page=0x36"; do
		$page $form $d | base64 -w0
		echo
	done
done
sg_logs --page=0x36 $d | base64 -w0`)
	want := l.gateway.show(v.name)
	for line := range strings.Lines(out) {
		printed, err := base64.StdEncoding.DecodeString(strings.TrimSpace(line))
		if err != nil {
			l.t.Fatal(err)
		}
		file := filepath.Join(l.gateway.dir, "page")
		if err := os.WriteFile(file, printed, 0o600); err != nil {
			l.t.Fatal(err)
		}
		var page gateway.PersistencePage
		text := execute(l.t, nil, binary, "decode", file, "--output", "json")
		if err := json.Unmarshal([]byte(text.stdout), &page); err != nil {
			l.t.Errorf("decode: %v, %+v, of\n%s", err, text, printed)
			continue
		}
		if page.Policy != want.Policy || page.Generation != want.Generation || page.Epoch != want.Epoch || page.Watermarks.Acked.LSN != want.Watermarks.Acked.LSN ||
			page.Watermarks.Local.LSN != want.Watermarks.Local.LSN || page.WriteCache != (v.ack != v.flush) || !page.ContractMet {
			l.t.Errorf("decode: %+v of\n%s\nwant %+v", page, printed, want)
		}
	}
	if n := strings.Count(strings.TrimSpace(out), "\n"); n != 6 {
		l.t.Errorf("%d pages:\n%s", n+1, out)
	}
}
