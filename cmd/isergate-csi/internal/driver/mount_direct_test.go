package driver

import (
	"testing"

	"golang.org/x/sys/unix"
)

func TestParseMountOptions(t *testing.T) {
	flags, data := parseMountOptions([]string{"noatime,discard", "noexec", `context="u:r:t:s0:c1,c2"`, "exec", "ro", "defaults"})
	if flags != unix.MS_NOATIME|unix.MS_RDONLY || data != `discard,context="u:r:t:s0:c1,c2"` {
		t.Errorf("got %#x and %q", flags, data)
	}
}

func FuzzParseMountOptions(f *testing.F) {
	f.Add("rw,,nouuid")
	f.Fuzz(func(t *testing.T, options string) {
		if flags, _ := parseMountOptions([]string{options, "ro"}); flags&unix.MS_RDONLY == 0 {
			t.Errorf("%q makes a read-only mount writable", options)
		}
	})
}
