package request

import (
	"errors"
	"fmt"
	"strings"

	"github.com/isergate/isergate/objectstore"
)

// About says what was being done with a key when an error occurred, unless the error says so already: those of a Bucket name operation and key.
func About(what, key string, err error) error {
	text := err.Error()
	switch {
	case !strings.Contains(text, key):
		return fmt.Errorf("volumelog: %s %s: %w", what, key, err)
	case strings.HasPrefix(text, "volumelog: "):
		return err
	}
	return fmt.Errorf("volumelog: %w", err)
}

func Corruptf(format string, args ...any) error {
	return fmt.Errorf("volumelog: "+format+": %w", append(args, objectstore.ErrCorrupt)...)
}

// The functions of this file go by keys instead of replaying the log, so they work on a damaged one.

// Unreadable reports whether err is about the object itself, not about reaching the store.
func Unreadable(err error) bool {
	return errors.Is(err, objectstore.ErrNotFound) || errors.Is(err, objectstore.ErrCorrupt)
}
