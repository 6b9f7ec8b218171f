package cli

import (
	"fmt"
	"io"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func TestProgressOnTerminal(t *testing.T) {
	t.Setenv("TERM", "xterm")
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skip(err)
	}
	defer screen.Close()
	fd := int(screen.Fd())
	number, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	if err != nil || unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0) != nil || unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Col: 31}) != nil {
		t.Fatal("cannot set up the terminal")
	}
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	showProgress(t, &Env{Stderr: terminal})
	_ = terminal.Close()
	got, _ := io.ReadAll(screen) // ends with EIO
	cut := "a long nam…2, 1 MiB/s, 4s left" + eraseLine
	if want := "a long name, step 1" + eraseLine + cut + "isergate: warning: w\r\n" + cut; string(got) != want {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}
