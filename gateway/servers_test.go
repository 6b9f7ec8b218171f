package gateway

import (
	"os"
	"path/filepath"
	"testing"
)

func TestTokenAsEditorsSaveIt(t *testing.T) {
	const token = "0123456789abcdef0123456789abcdef"
	path := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(path, []byte("\ufeff"+token+"\r\n\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := readToken(path); got != token || err != nil {
		t.Errorf("%q, %v", got, err)
	}
}
