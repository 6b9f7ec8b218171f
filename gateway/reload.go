package gateway

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/masterkey"
)

// credentialsWait bounds how long a reload waits for S3 credentials. The fetch continues after that.
const credentialsWait = 10 * time.Second

// CheckConfig reports what is wrong with the files that a complete configuration names.
func CheckConfig(c config.Config) error {
	_, err := readCredentials(&c)
	_, keysErr := masterkey.Read(context.Background(), config.Encryption{KeyFile: c.Encryption.KeyFile})
	return errors.Join(err, keysErr)
}

// Reload applies the reloadable values of the configuration that load returns, and reads the API's
// certificate and token, the master keys and the S3 credentials again. It returns the configuration
// now in force, whose log level the caller applies. On an error nothing has changed. An event
// reports either outcome. Calls must not overlap each other or Stop.
func (n *Node) Reload(ctx context.Context, load func() (config.Config, error)) (config.Config, error) {
	old := *n.current()
	failed := func(err error) (config.Config, error) {
		n.events.Emit("error", "config_reload_failed", uuid.Nil, "the previous configuration stays in force: "+strings.ReplaceAll(err.Error(), "\n", "; "))
		return old, err
	}
	wanted, err := load()
	if err != nil {
		return failed(err)
	}
	if n.noWitness != "" {
		wanted.IgnoreWitness(n.noWitness)
	}
	now := old.Reloaded(wanted)
	secured, err := readCredentials(&now)
	if err == nil {
		err = n.loadKeys(ctx, now.Encryption)
	}
	if err != nil {
		return failed(err)
	}
	n.warnOf(&wanted)
	n.reloaded.Store(&now)
	n.secure(secured)

	ctx, cancel := context.WithTimeout(ctx, credentialsWait)
	defer cancel()
	credentialsErr := n.buckets.ReloadCredentials(ctx)

	severity, text := "info", "configuration reloaded"
	if keys := config.Diff(old, now); len(keys) > 0 {
		text += "; applied: " + strings.Join(keys, ", ")
	}
	if keys := config.Diff(now, wanted); len(keys) > 0 {
		severity, text = "warning", text+"; restart needed for: "+strings.Join(keys, ", ")
	}
	n.events.Emit(severity, "config_reloaded", uuid.Nil, text)
	if credentialsErr != nil {
		n.events.Emit("error", "credentials_reload_failed", uuid.Nil, "the previous S3 credentials stay in use: "+credentialsErr.Error())
	}
	return now, nil
}

// current returns the configuration in force, which must not be modified.
func (n *Node) current() *config.Config {
	if c := n.reloaded.Load(); c != nil {
		return c
	}
	return &n.cfg
}

func (n *Node) destage() *config.Destage { return &n.current().Destage }

func (n *Node) prices() config.Cost { return n.current().Cost }

func (n *Node) warnOf(c *config.Config) {
	for _, text := range c.Warnings() {
		n.events.Emit("warning", "config_warning", uuid.Nil, text)
	}
}
