package cli

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/textfile"
	"github.com/isergate/isergate/gateway/units"
)

// SizeFlag is a size that shows no default in the help. A fraction of a byte is rounded up.
type SizeFlag struct{ units.Size }

func (s *SizeFlag) String() string {
	if s.Size == 0 {
		return ""
	}
	return s.Size.String()
}

func (s *SizeFlag) Set(text string) (err error) {
	s.Size, err = units.ParseSizeUp(text)
	return err
}

// BlockFlag is a block size, in bytes or with a unit.
type BlockFlag int32

func (b *BlockFlag) String() string { return fmt.Sprint(int32(*b)) }
func (*BlockFlag) Type() string     { return "int32" }

func (b *BlockFlag) Set(text string) error {
	n, err := strconv.ParseInt(text, 0, 32)
	if err != nil {
		// No block has 4,000 bytes, so 4KB is not ambiguous.
		size, err := units.ParseSize(strings.TrimRight(text, "bB"))
		if err != nil || size > units.GiB {
			return errors.New("use 512 or 4K")
		}
		n = int64(size)
	}
	*b = BlockFlag(n)
	return nil
}

// DurationFlag reads units.ParseDuration.
type DurationFlag struct {
	value *time.Duration
	text  string // as typed
}

func NewDuration(p *time.Duration, value time.Duration) *DurationFlag {
	*p = value
	return &DurationFlag{value: p}
}

func (d *DurationFlag) String() string { return d.value.String() }
func (*DurationFlag) Type() string     { return "duration" }

func (d *DurationFlag) Set(text string) error {
	value, err := units.ParseDuration(text)
	*d.value, d.text = value, text
	return err
}

// IfGiven returns nil for a flag that was omitted.
func IfGiven[T any](flags *pflag.FlagSet, name string, value T) *T {
	if !flags.Changed(name) {
		return nil
	}
	return &value
}

// SecondsFlag adds a duration without a default. The result returns nil if it was omitted.
func SecondsFlag(flags *pflag.FlagSet, name, usage string) func() *float64 {
	var d time.Duration
	flags.Var(NewDuration(&d, 0), name, usage)
	flags.Lookup(name).DefValue = ""
	return func() *float64 { return IfGiven(flags, name, d.Seconds()) }
}

// WholeBlocks rounds a size up to a block. Invalid values are left for the gateway to refuse.
func WholeBlocks(size int64, block int32) int64 {
	b := int64(cmp.Or(block, 512))
	if b < 0 || size < int64(units.MiB) || size > math.MaxInt64-b {
		return size
	}
	return (size + b - 1) / b * b
}

// NoteRounding says so if a volume is larger than was asked for.
func (c *Env) NoteRounding(asked int64, v api.Volume) {
	if v.SizeBytes > asked {
		c.Note("size rounded up to %d bytes, a multiple of the block size %d", v.SizeBytes, v.BlockSize)
	}
}

// ReadSecret reads the file that a flag names, if it names one.
func (c *Env) ReadSecret(flag, path string) ([]byte, error) {
	if path == "" {
		return nil, nil
	}
	secret, err := textfile.ReadLine(path)
	if err != nil {
		return nil, api.Errorf(api.CodeInvalid, "%s: %w", flag, err)
	}
	if len(bytes.TrimSpace(secret)) != len(secret) {
		c.Warn("%s: %s has a leading or trailing space, which counts as part of the secret", flag, path)
	}
	return secret, nil
}

// CleanToken also covers a token that came from a saved file through the shell.
func CleanToken(text []byte) string { return strings.TrimSpace(string(textfile.Decode(text))) }
