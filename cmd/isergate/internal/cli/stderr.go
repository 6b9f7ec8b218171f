package cli

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"unicode"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/errtext"
	"github.com/isergate/isergate/internal/interrupt"
)

const eraseLine = "\r\x1b[K"

// Complain prints an error: each fault on one line, or with --output json in the form of the API.
func (c *Env) Complain(err error) {
	e := api.Error{Code: api.CodeOf(err), Text: err.Error(), Reason: api.ReasonOf(err)}
	if cause := (*api.Error)(nil); errors.As(err, &cause) {
		e.Hint = cause.Hint
	}
	if e.Code != api.CodeInvalid { // a fault of the configuration may begin with the key cache or cluster
		e.Text = errtext.Plain(e.Text)
	}
	var next view.StepsError
	errors.As(err, &next)
	c.report("error", e, prefixed(e.Text)+next.Steps)
	c.FlushOutput()
}

// Warn prints what a person should know beside the result.
func (c *Env) Warn(format string, args ...any) {
	text := errtext.Plain(fmt.Errorf(format, args...).Error())
	c.report("warning", text, prefixed("warning: "+text))
}

// Note prints a remark that needs no action.
func (c *Env) Note(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	c.report("note", text, prefixed(text))
}

func prefixed(text string) string {
	return "isergate: " + strings.ReplaceAll(text, "\n", "\nisergate: ") + "\n"
}

// report writes text to standard error, or with --output json one line of the form {kind: value}.
func (c *Env) report(kind string, value any, text string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.eraseLocked()
	if c.Output != "json" {
		fmt.Fprint(c.Stderr, text)
		return
	}
	encoder := json.NewEncoder(c.Stderr)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(map[string]any{kind: value})
}

// ShowLine replaces the updating line of a terminal; empty text removes it. It reports false, and
// writes nothing, if standard error is not a terminal that can erase a line.
func (c *Env) ShowLine(text string) bool {
	f, ok := interrupt.Unwrap(c.Stderr).(*os.File)
	if !ok || os.Getenv("TERM") == "dumb" {
		return false
	}
	window, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
	if err != nil {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.eraseLocked()
	fmt.Fprint(c.Stderr, fitLine(text, int(cmp.Or(window.Col, 80))-1))
	c.lineShown = text != ""
	return true
}

func (c *Env) eraseLocked() {
	if c.lineShown {
		fmt.Fprint(c.Stderr, eraseLine)
		c.lineShown = false
	}
}

// fitLine keeps text on one row, because a wrapped line cannot be erased. It cuts from the middle,
// to keep the time left.
func fitLine(text string, width int) string {
	runes := []rune(strings.Join(strings.FieldsFunc(text, unicode.IsControl), " "))
	if len(runes) <= width || width < 2 {
		return string(runes)
	}
	head := width / 3
	return string(runes[:head]) + "…" + string(runes[len(runes)-(width-head-1):])
}
