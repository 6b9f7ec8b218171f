package textfile

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"
)

func TestReadLine(t *testing.T) {
	path := filepath.Join(t.TempDir(), "secret")
	for text, want := range map[string]string{ // an empty want: an error
		"ab": "ab", "ab\r\n": "ab", "\ufeffab\r\n": "ab", "\n \nab\n\n\t\n": "ab", "ab\r": "ab", "ab \r\n": "ab ",
		"\xff\xfea\x00b\x00\r\x00\n\x00": "ab", "\xfe\xff\x00a\x00b": "ab", "\xff\xfe\x80\x81": "\xff\xfe\x80\x81",
		"": "", "\ufeff\n": "", "a\nb": "", "a\x00b\x00": "",
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := ReadLine(path); string(got) != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q, %v; want %q", text, got, err, want)
		}
	}
	if _, err := ReadLine("/dev/zero"); err == nil || !strings.Contains(err.Error(), "larger than") {
		t.Errorf("an endless file: %v", err)
	}
}

func FuzzDecode(f *testing.F) {
	f.Add("secret \U0001F511")
	f.Add("\xff\xfe\x00")
	f.Fuzz(func(t *testing.T, text string) {
		Decode([]byte(text))
		runes := []rune(text + "\n")
		wide, _ := binary.Append([]byte("\xff\xfe"), binary.LittleEndian, utf16.Encode(runes))
		if got := Decode(wide); string(got) != string(runes) {
			t.Errorf("got %q, want %q", got, string(runes))
		}
	})
}
