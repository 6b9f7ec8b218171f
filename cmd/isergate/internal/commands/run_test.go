package commands

import (
	"bytes"
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const childArgs = "ISERGATE_TEST_CHILD_ARGS"

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// smallPipe returns a pipe that holds one page.
func smallPipe(t *testing.T) (r, w *os.File) {
	r, w, err := os.Pipe()
	mustSucceed(t, err)
	t.Cleanup(func() { _, _ = r.Close(), w.Close() })
	_, err = unix.FcntlInt(w.Fd(), unix.F_SETPIPE_SZ, os.Getpagesize())
	mustSucceed(t, err)
	return r, w
}

// A blocker connects a command to a pipe. The function that it returns waits until the command uses that.
type blocker func(t *testing.T, cmd *exec.Cmd) (await func() error)

func unreadOutput(t *testing.T, cmd *exec.Cmd) func() error {
	r, w := smallPipe(t)
	_, err := w.Write(make([]byte, os.Getpagesize()))
	mustSucceed(t, err)
	cmd.Stdout, cmd.Stderr = w, w
	return func() error {
		_, err := io.ReadFull(r, make([]byte, os.Getpagesize()+1))
		return err
	}
}

func unendingInput(t *testing.T, cmd *exec.Cmd) func() error {
	r, w := smallPipe(t)
	cmd.Stdin = r
	return func() error {
		_, err := w.Write(make([]byte, 2*os.Getpagesize()))
		return err
	}
}

func silentNamedPipe(t *testing.T, cmd *exec.Cmd) func() error {
	path := filepath.Join(cmd.Dir, "pipe")
	mustSucceed(t, unix.Mkfifo(path, 0o600))
	return func() error {
		w, err := os.OpenFile(path, os.O_WRONLY, 0)
		t.Cleanup(func() { _ = w.Close() })
		return err
	}
}

func TestOneSignalEndsAWaitForAPipe(t *testing.T) {
	if args := os.Getenv(childArgs); args != "" {
		os.Exit(Run("test", strings.Fields(args), os.Stdout, os.Stderr))
	}
	self, err := os.Executable()
	mustSucceed(t, err)
	for args, block := range map[string]blocker{
		"completion bash":                  unreadOutput,
		"decode":                           unendingInput,
		"cluster join - --api unix:absent": unendingInput,
		"decode pipe":                      silentNamedPipe,
		"status --token-file pipe --api unix:none": silentNamedPipe,
	} {
		t.Run(args, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			var said bytes.Buffer
			cmd := exec.CommandContext(ctx, self, "-test.run=^TestOneSignalEndsAWaitForAPipe$")
			cmd.Dir, cmd.Env, cmd.Stderr = t.TempDir(), append(os.Environ(), childArgs+"="+args), &said
			await := block(t, cmd)
			mustSucceed(t, cmd.Start())
			mustSucceed(t, await())
			mustSucceed(t, cmd.Process.Signal(syscall.SIGTERM))
			if err := cmd.Wait(); cmd.ProcessState.ExitCode() <= exitOK {
				t.Errorf("the command ended with %v, want a failure of its own: %s", err, &said)
			}
			if cmd.Stderr == io.Writer(&said) && !strings.Contains(said.String(), "interrupted") {
				t.Errorf("the command said %q", &said)
			}
		})
	}
}
