package diskimage

import (
	"archive/tar"
	"bytes"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestOVFNamesTheDisk(t *testing.T) {
	for _, name := range []string{"5d1c2c1e", "web server.img"} {
		disk, dir := bytes.Repeat([]byte{0, 200}, 1<<19), t.TempDir()
		ovf := `<Envelope><References><File id="f" href="` + url.PathEscape(name) + `"/></References><DiskSection><Disk fileRef="f"/></DiskSection></Envelope>`
		var ova bytes.Buffer
		w := tar.NewWriter(&ova)
		for name, content := range map[string][]byte{"vm.ovf": []byte(ovf), name: disk} {
			_ = w.WriteHeader(&tar.Header{Name: name, Size: int64(len(content))})
			_, _ = w.Write(content)
		}
		_ = w.Close()
		for name, content := range map[string][]byte{"vm.ova": ova.Bytes(), "raw": disk} {
			if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if err := transfer(t, openFile(t, dir+"/vm.ova"), LoadOptions{}, dir+"/raw"); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestPiecesAndAppleImagesAreNotRaw(t *testing.T) {
	if format, err := Detect(append([]byte("shdw\x00\x00\x00\x01"), make([]byte, 4096)...)); err == nil || !strings.Contains(err.Error(), "ASIF") {
		t.Errorf("an ASIF header: %q, %v", format, err)
	}
	for name, want := range map[string]bool{"d.vmdk.000000001": true, "d.asif": true, "d.20261227": false} {
		if NameContradictsRaw(name) != want {
			t.Errorf("%s: want refused = %v", name, want)
		}
	}
}
