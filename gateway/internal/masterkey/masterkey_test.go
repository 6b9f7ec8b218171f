package masterkey

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/objectstore/volumelog"
)

var sample = strings.Repeat("a7", 32)

func TestRead(t *testing.T) {
	file := func(text string, mode os.FileMode) config.Encryption {
		path := filepath.Join(t.TempDir(), "keys")
		if err := errors.Join(os.WriteFile(path, []byte(text), mode), os.Chmod(path, mode)); err != nil {
			t.Fatal(err)
		}
		return config.Encryption{KeyFile: path}
	}
	command := func(text string) config.Encryption { return config.Encryption{KeyCommand: text} }
	want := volumelog.MasterKey(bytes.Repeat([]byte{0xa7}, 32))
	for _, source := range []config.Encryption{
		file(sample, 0o640),
		file(sample+" # ID "+want.ID()+", in the safe", 0o600),
		file(sample+"\n\ufeff"+sample, 0o600),
		file("\ufeff# keys\r\n\r\n "+strings.ToUpper(sample)+" # new\r\n"+strings.Repeat("01", 32), 0o600),
		command("echo " + base64.StdEncoding.EncodeToString(want[:])),
	} {
		if keys, err := Read(t.Context(), source); err != nil || keys[0] != want {
			t.Errorf("%+v: %v, %v", source, keys, err)
		}
	}
	for problem, source := range map[string]config.Encryption{
		"UTF-16":        file(sample+"\n\xff\xfea\x007\x00", 0o600),
		"typing error":  file("b"+sample[1:]+" # ID "+want.ID(), 0o600),
		"line break":    file(sample+" # ID "+want.ID()+sample, 0o600),
		"chmod":         file(sample, 0o644),
		"no key found":  file("# nothing\n", 0o600),
		"line 2":        file(sample+"\n"+sample[2:], 0o600),
		"no such file":  {KeyFile: filepath.Join(t.TempDir(), "missing")},
		"exit status 3": command("echo " + sample + "; exit 3"),
		"more than":     command("yes"),
	} {
		if _, err := Read(t.Context(), source); err == nil || !strings.Contains(err.Error(), problem) || strings.Contains(err.Error(), "a7a7") {
			t.Errorf("%s: got %v", problem, err)
		}
	}
}

func TestHangingCommandIsKilled(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := Read(ctx, config.Encryption{KeyCommand: "sleep 600 | cat"}); !errors.Is(err, ErrCommand) {
		t.Errorf("got %v", err)
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(sample + " # comment\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		if keys, err := parse(text); (err == nil) != (len(keys) > 0) {
			t.Errorf("%d keys, %v", len(keys), err)
		}
	})
}
