package diskimage

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// The file below a loop device is written as another host writes a shared disk.
func TestDeviceIsReadPastThePageCache(t *testing.T) {
	for name, c := range map[string]struct {
		script, sectorSize string
		position           int64
	}{
		"raw":         {"cp base image", "512", 0},
		"partly read": {"cp base image", "4096", sector},
		"qcow2":       {"qcow2", "4096", 0},
		"in tar":      {"mv base disk.raw; tar -cf image disk.raw", "4096", 0},
		"vdi":         {"to vdi", "512", 0},
		"vmdk extent": {"to vmdk -o subformat=monolithicFlat; mv image image.vmdk; mv image-flat image", "512", 0},
	} {
		t.Run(name, func(t *testing.T) {
			path := makeImage(t, c.script+"; truncate -s 6M image")
			out, err := exec.Command("losetup", "--find", "--show", "--sector-size", c.sectorSize, path).Output()
			if err != nil {
				t.Skip("no loop device:", err)
			}
			source := strings.TrimSpace(string(out))
			defer runTool(t, "losetup", "--detach", source)
			idle := openFile(t, source) // it keeps the pages cached
			defer idle.Close()
			_, err = io.Copy(io.Discard, idle)
			succeed(t, err)
			editSilently(t, path, func(content []byte) { copy(content[bytes.Index(content, []byte("\n20000\n")):], "changed") })
			if name == "vmdk extent" {
				succeed(t, os.Symlink(source, path+"-flat"))
				source = path + ".vmdk"
			}

			f := openFile(t, source)
			_, err = f.Seek(c.position, io.SeekStart)
			succeed(t, err)
			succeed(t, transfer(t, f, follow, path+".raw"))
			if disk, _ := os.ReadFile(path + ".raw"); !bytes.Contains(disk, []byte("19999changed20001")) {
				t.Error("the import has read old data")
			}
		})
	}
}
