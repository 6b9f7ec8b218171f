package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"unicode"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/errtext"
)

const eraseLine = "\r\x1b[K"

// complain prints an error: each fault on one line, or with --output json in the form of the API.
func (c *cli) complain(err error) {
	e := api.Error{Code: api.CodeOf(err), Text: err.Error(), Reason: api.ReasonOf(err)}
	if cause := (*api.Error)(nil); errors.As(err, &cause) {
		e.Hint = cause.Hint
	}
	if e.Code != api.CodeInvalid { // a fault of the configuration may begin with the key cache or cluster
		e.Text = errtext.Plain(e.Text)
	}
	var next stepsError
	errors.As(err, &next)
	c.report("error", e, prefixed(e.Text)+next.steps)
	c.flushOutput()
}

// warn prints what a person should know beside the result.
func (c *cli) warn(format string, args ...any) {
	text := errtext.Plain(fmt.Errorf(format, args...).Error())
	c.report("warning", text, prefixed("warning: "+text))
}

// note prints a remark that needs no action.
func (c *cli) note(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	c.report("note", text, prefixed(text))
}

func prefixed(text string) string {
	return "isergate: " + strings.ReplaceAll(text, "\n", "\nisergate: ") + "\n"
}

// report writes text to standard error, or with --output json one line of the form {kind: value}.
func (c *cli) report(kind string, value any, text string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.eraseLocked()
	if c.output != "json" {
		fmt.Fprint(c.stderr, text)
		return
	}
	encoder := json.NewEncoder(c.stderr)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(map[string]any{kind: value})
}

// showLine replaces the updating line of a terminal; empty text removes it. It reports false, and
// writes nothing, if standard error is not a terminal that can erase a line.
func (c *cli) showLine(text string) bool {
	f, ok := c.stderr.(*os.File)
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
	fmt.Fprint(f, fitLine(text, int(cmp.Or(window.Col, 80))-1))
	c.lineShown = text != ""
	return true
}

func (c *cli) eraseLocked() {
	if c.lineShown {
		fmt.Fprint(c.stderr, eraseLine)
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
