package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"

	"github.com/isergate/isergate/cmd/isergate/internal/owner"
	"github.com/isergate/isergate/cmd/isergate/internal/service"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/doctor"
)

// CreateAsOwner keeps a command that root runs from leaving files which the gateway's own user
// cannot open. file is the configuration file, if there is one.
func (c *Env) CreateAsOwner(settings *config.Config, file string) (restore func()) {
	user, err := service.Owner(settings.DataDir, SameFile(file, PackagedConfig))
	if err != nil { // the directory will be root's, or the command reports the fault
		return func() {}
	}
	return c.createAs(user, settings.DataDir, service.Directories(settings)...)
}

// CreateAsBucketOwner is CreateAsOwner for a command that opens a bucket, which may be a directory.
func (c *Env) CreateAsBucketOwner(url string) (restore func()) {
	dir := service.BucketDirectory(url)
	user, err := owner.Of(dir)
	if err != nil {
		return func() {}
	}
	return c.createAs(user, dir, dir)
}

func (c *Env) createAs(user owner.User, dir string, written ...string) (restore func()) {
	restore, err := owner.CreateAs(user, written...)
	if err != nil {
		c.Warn("new files in %s will belong to root, because %v: before user %s runs the gateway, give them to that user with chown -R", dir, err, user)
	}
	return restore
}

// LoadConfig is config.Load with advice for a file that this user cannot read.
func LoadConfig(file string, flags config.Flags) (config.Config, error) {
	settings, err := config.Load(file, flags)
	if cause, ok := errors.AsType[*fs.PathError](err); !ok || cause.Path != file || !errors.Is(err, fs.ErrPermission) {
		return settings, err
	}
	if user, missing := service.ReadUnit().User(); missing == nil && user.UID == owner.Self().UID {
		return settings, fmt.Errorf("%w: run as root: chgrp %s %s && chmod g+r %[3]s", err, owner.Quote(user.Group()), owner.Quote(file))
	}
	return settings, fmt.Errorf("%w: run the command with sudo", err)
}

// ExplainStart adds to the error of a failed start what this user lacks the rights for.
func ExplainStart(err error, settings *config.Config) error {
	self, text := owner.Self(), ""
	faults := service.CheckRights(self, settings)
	for _, f := range faults {
		text += "\n" + f.Detail + ": " + f.Remedy
	}
	if len(faults) == 0 {
		return err
	}
	// A chown would take the directory away from the user who runs the gateway.
	if user, unknown := owner.Of(settings.DataDir); unknown == nil && user.UID != 0 && user.UID != self.UID {
		text = fmt.Sprintf("\n%s belongs to user %s: run the gateway as that user, or as root", settings.DataDir, user)
	}
	return api.Errorf(api.CodeOf(err), "%w%s", err, text)
}

// LogLackingRights warns of files that a gateway has started without, but may need later.
func LogLackingRights(log *slog.Logger, settings config.Config) {
	for _, f := range service.CheckRights(owner.Self(), &settings) {
		log.Warn("the gateway lacks a permission", "fault", f.Detail, "remedy", f.Remedy)
	}
}

// CheckRights returns what would keep the gateway of a configuration from using its files.
func CheckRights(settings *config.Config, packaged, running bool) []doctor.Finding {
	if unit := service.ReadUnit(); packaged && unit != nil {
		return unit.Check(settings, running)
	}
	user, err := owner.Of(settings.DataDir)
	if err != nil {
		return nil
	}
	found := service.CheckRights(user, settings)
	for i := range found {
		found[i].Result = doctor.Warning // root may be the one who runs this gateway
	}
	return found
}
