// Package masterkey reads master keys from a file or a command.
package masterkey

import (
	"context"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/textfile"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	commandTimeout = 20 * time.Second
	maxText        = 64 << 10
)

// ErrCommand marks the failure of a key command, which may be temporary.
var ErrCommand = errors.New("the key command failed")

// Read returns the configured keys, or none if there is no source. Errors never contain key text.
func Read(ctx context.Context, c config.Encryption) (keys []volumelog.MasterKey, err error) {
	var text []byte
	switch {
	case c.KeyFile != "":
		text, err = readFile(c.KeyFile)
	case c.KeyCommand != "":
		text, err = run(ctx, c.KeyCommand)
	default:
		return nil, nil
	}
	if err == nil {
		keys, err = parse(text)
	}
	if err != nil && c.KeyFile == "" {
		return nil, fmt.Errorf("%w: %w", ErrCommand, err)
	} else if err != nil {
		return nil, fmt.Errorf("master key file %s: %w", c.KeyFile, err)
	}
	return keys, nil
}

// readFile allows group access, so that a file of root can be shared with the service.
func readFile(path string) ([]byte, error) {
	if info, err := os.Stat(path); err != nil {
		return nil, errors.Unwrap(err) // the caller names the path
	} else if info.Mode().IsRegular() && info.Mode().Perm()&0o007 != 0 {
		return nil, errors.New("every user has access to it: run chmod o-rwx on it")
	}
	return textfile.ReadLimit(path, maxText)
}

// run leaves the command's standard error out of the result, because viewers can read events.
func run(ctx context.Context, command string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	var out output
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", command)
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &out, log.Writer(), time.Second // in a server, the log's queue
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	switch err := cmd.Run(); {
	case len(out) > maxText:
		return nil, fmt.Errorf("it printed more than %d bytes", maxText)
	case ctx.Err() != nil:
		return nil, errors.New("it did not finish in time")
	case err != nil && !errors.Is(err, exec.ErrWaitDelay): // an agent that it started may live on
		return nil, err
	}
	return textfile.Decode(out), nil
}

// output collects what a command prints, and fails beyond maxText.
type output []byte

func (o *output) Write(p []byte) (int, error) {
	if *o = append(*o, p...); len(*o) > maxText {
		return 0, io.ErrShortWrite
	}
	return len(p), nil
}

// idComment matches the comment of "key generate", and any digits that were joined to it.
var idComment = regexp.MustCompile(`^\s*ID ([0-9a-fA-F]{16}[0-9a-zA-Z+/]*)`)

// parse reads one key a line, in hexadecimal or base64. "#" begins a comment. A key must match
// the ID in its comment, because a mistyped key would wrap data keys that no backup can unwrap.
func parse(text []byte) (keys []volumelog.MasterKey, err error) {
	const advice = `use the site's master key, or for a new site create one with "isergate key generate"`
	for i, line := range strings.Split(string(text), "\n") {
		if strings.Contains(line, "\x00") {
			return nil, fmt.Errorf("line %d is UTF-16 or binary: save the whole file as UTF-8 text", i+1)
		}
		line, comment, _ := strings.Cut(strings.TrimPrefix(line, "\ufeff"), "#") // files may have been concatenated
		if line = strings.TrimSpace(line); line == "" {
			continue
		}
		key, err := hex.DecodeString(line)
		if err != nil {
			key, err = base64.StdEncoding.DecodeString(line)
		}
		if err != nil || len(key) != len(volumelog.MasterKey{}) {
			return nil, fmt.Errorf("line %d is not a 32-byte key in hexadecimal or base64: %s", i+1, advice)
		}
		if id := idComment.FindStringSubmatch(comment); id != nil && !strings.EqualFold(id[1], volumelog.MasterKey(key).ID()) {
			return nil, fmt.Errorf("the key on line %d does not match the ID in its comment: check for a typing error or a missing line break", i+1)
		}
		keys = append(keys, volumelog.MasterKey(key))
	}
	if len(keys) == 0 {
		return nil, errors.New("no key found: " + advice)
	}
	return keys, nil
}
