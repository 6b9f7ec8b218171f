package service

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cmd/isergate/internal/owner"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/doctor"
	"github.com/isergate/isergate/objectstore"
)

// Directories returns the directories to which a gateway of a complete configuration writes.
func Directories(c *config.Config) (dirs []string) {
	for _, dir := range []string{c.DataDir, c.Cache.JournalDir, c.Cache.ReadCacheDir, BucketDirectory(c.Bucket.URL)} {
		embedded := dir == filepath.Join(c.DataDir, "bucket") && resolve(dir) == filepath.Join(resolve(c.DataDir), "bucket")
		if dir != "" && !embedded && !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// BucketDirectory returns the directory of a file: URL, and "" for any other.
func BucketDirectory(url string) string {
	location, _ := objectstore.ParseURL(url)
	return location.Dir
}

// keyFiles returns the keys and certificates that a configuration names.
func keyFiles(c *config.Config) []string {
	files := []string{
		c.Encryption.KeyFile, c.API.TokenFile, c.API.TLSCert, c.API.TLSKey, c.API.AuthorityKey,
		c.Dashboard.TLSCert, c.Dashboard.TLSKey, c.Webhook.TokenFile, c.Cluster.TokenFile,
	}
	slices.Sort(files)
	return slices.DeleteFunc(slices.Compact(files), func(file string) bool { return file == "" })
}

// secrets adds the S3 keys of the service to keyFiles.
func secrets(c *config.Config) []string {
	return append(keyFiles(c), filepath.Join(filepath.Dir(Config), "credentials"))
}

// readable leaves every fault but a lack of permission to the gateway's own checks.
func readable(path string) bool { return !errors.Is(unix.Access(path, unix.R_OK), unix.EACCES) }

// User returns the user that the unit runs as. Without a unit, it is the package's.
func (u Unit) User() (owner.User, error) {
	if u == nil {
		return owner.Lookup(User)
	}
	return owner.Lookup(cmp.Or(u.value("User"), "0"))
}

// Check returns what would keep the service from starting with a complete configuration: the
// unit's sandbox, and the rights of its user.
func (u Unit) Check(c *config.Config, running bool) (found []doctor.Finding) {
	fail := func(detail, remedy string) {
		found = append(found, doctor.Finding{Check: "service", Result: doctor.Failed, Detail: detail, Remedy: remedy})
	}
	if start := u["ExecStart"]; len(start) > 0 && filepath.IsAbs(start[0]) && !exists(start[0]) {
		self, _ := os.Executable()
		fail("the unit runs "+start[0]+", which does not exist", fmt.Sprintf("run: install %s %s", owner.Quote(self), owner.Quote(start[0])))
	}
	dirs := Directories(c)
	if socket := filepath.Dir(c.API.Socket); !within(socket, dirs...) {
		dirs = append(dirs, socket)
	}
	for _, dir := range dirs {
		if !u.writes(dir) {
			unit, service := u.grant(dir)
			add := strings.Join(service, " and ") + " under [Service]"
			if unit != nil {
				add = strings.Join(unit, " and ") + " under [Unit] and " + add
			}
			fail("the unit does not let the service write to "+dir, `run "systemctl edit isergate", and add `+add)
		}
	}
	for _, path := range u["RequiresMountsFor"] {
		if followsInitiator(path) {
			found = append(found, doctor.Finding{
				Check: "service", Result: doctor.Warning,
				Detail: "the unit waits for the network mount of " + path + ": with open-iscsi that is an ordering cycle, and the boot may skip the service",
				Remedy: `remove it from RequiresMountsFor with "systemctl edit isergate"; the service is restarted until the mount is there`,
			})
		}
	}
	for _, file := range keyFiles(c) {
		if u.hides(file) || u.hides(resolve(file)) {
			fail("the unit hides "+file+" from the service", "move it to "+filepath.Dir(Config))
		}
	}
	user, err := u.User()
	if err != nil {
		fail("the service's user is missing: "+err.Error(), "install deploy/systemd/isergate.sysusers as /etc/sysusers.d/isergate.conf, and run: systemd-sysusers")
		return found
	}
	// systemd creates the state directory, and gives it to the user if it is another's.
	dirs = Directories(c)
	if was, err := owner.Of(Home); slices.Contains(u["StateDirectory"], "isergate") && (err != nil || was.UID != user.UID) {
		dirs = slices.DeleteFunc(dirs, func(dir string) bool { return within(dir, Home) })
	}
	for _, dir := range dirs {
		if !exists(dir) && !u.writes(filepath.Dir(dir)) {
			fail(dir+" does not exist, and the service cannot create it", createRemedy(user, dir))
		}
	}
	dirs = slices.DeleteFunc(dirs, func(dir string) bool { return !exists(dir) && !u.writes(filepath.Dir(dir)) })
	faults, err := examine(user, dirs, append(secrets(c), Config, Config+config.MountsSuffix))
	if err != nil {
		return append(found, doctor.Finding{Check: "service", Result: doctor.Skipped, Detail: err.Error(), Remedy: "run as root"})
	}
	for _, f := range faults {
		if f.Check = "service"; running { // so it may not need the file
			f.Result = doctor.Warning
		}
		found = append(found, f)
	}
	if len(found) == 0 {
		return []doctor.Finding{{Check: "service", Result: doctor.OK, Detail: fmt.Sprintf("the unit and its user %s can use the directories and keys", user)}}
	}
	return found
}

// CheckRights returns the directories and keys of a complete configuration that a user cannot use.
// It returns nothing if this process cannot tell.
func CheckRights(user owner.User, c *config.Config) []doctor.Finding {
	found, _ := examine(user, Directories(c), keyFiles(c))
	return found
}

func examine(user owner.User, dirs, files []string) (found []doctor.Finding, err error) {
	if user.UID == 0 {
		return nil, nil
	}
	fail := func(detail, remedy string) {
		found = append(found, doctor.Finding{Check: "permissions", Result: doctor.Failed, Detail: detail, Remedy: remedy})
	}
	account := owner.Quote(user.String() + ":" + user.Group())
	// barred reports a directory above path that the user cannot enter.
	barred := func(path string) bool {
		dir := closedParent(path)
		if dir != "" {
			fail(fmt.Sprintf("user %s cannot reach %s", user, path), fmt.Sprintf("let that user enter %s, as with: chmod o+x %[1]s", owner.Quote(dir)))
		}
		return dir != ""
	}
	err = user.Examine(func() {
		for _, dir := range dirs {
			chown := fmt.Sprintf("chown -R %s %s", account, owner.Quote(dir))
			switch err := unix.Access(dir, unix.R_OK|unix.W_OK|unix.X_OK); {
			case barred(dir):
			case errors.Is(err, unix.ENOENT):
				if err := unix.Access(existingParent(dir), unix.W_OK); err != nil {
					fail(fmt.Sprintf("%s does not exist, and user %s cannot create it", dir, user), createRemedy(user, dir))
				}
			case errors.Is(err, unix.EROFS):
				fail(dir+" is read-only for this process", `check its disk, and under systemd add it to ReadWritePaths= with "systemctl edit isergate"`)
			case errors.Is(err, unix.EACCES):
				fail(fmt.Sprintf("user %s cannot write to %s", user, dir), "if only this gateway uses the directory, run as root: "+chown)
			default:
				if file := user.Foreign(dir); file != "" {
					other, _ := owner.Of(file)
					fail(fmt.Sprintf("user %s cannot use %s, which belongs to user %s", user, file, other), "run as root: "+chown)
				}
			}
		}
		for _, file := range files {
			if !readable(file) && !barred(file) {
				fail(fmt.Sprintf("user %s cannot read %s", user, file), fmt.Sprintf("run as root: chown %s %s", account, owner.Quote(file)))
			}
		}
	})
	return found, err
}

func createRemedy(user owner.User, dir string) string {
	return fmt.Sprintf("mount its disk; if the disk is new, run as root: install -d -m 700 -o %s -g %s %s", owner.Quote(user.String()), owner.Quote(user.Group()), owner.Quote(dir))
}

// closedParent returns the first directory above path that access(2) does not let us enter, or "".
func closedParent(path string) (closed string) {
	for dir := filepath.Dir(path); dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if errors.Is(unix.Access(dir, unix.X_OK), unix.EACCES) {
			closed = dir
		}
	}
	return closed
}

func existingParent(path string) string {
	for !exists(path) && path != filepath.Dir(path) {
		path = filepath.Dir(path)
	}
	return path
}

// exists counts a path that this process may not look at.
func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// Owner returns the user for whom root should create files in a gateway's data directory: its
// owner, or the service's user if it is the service's and does not exist yet.
func Owner(dataDir string, packaged bool) (owner.User, error) {
	user, err := owner.Of(dataDir)
	if errors.Is(err, fs.ErrNotExist) && (packaged || within(dataDir, Home)) {
		return ReadUnit().User()
	}
	return user, err
}
