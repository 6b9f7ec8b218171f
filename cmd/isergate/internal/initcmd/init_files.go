package initcmd

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/isergate/isergate/cmd/isergate/internal/cli"
	"github.com/isergate/isergate/cmd/isergate/internal/cmdshared"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/textfile"
	"github.com/isergate/isergate/internal/sitesetup"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func (s *setup) path(name string) string { return filepath.Join(s.dir, name) }

// create durably writes a new file that the service can read. A crash leaves it whole or absent.
func (s *setup) create(name string, content []byte, mode os.FileMode) error {
	_ = os.Remove(s.path(name + ".new"))
	f, err := os.OpenFile(s.path(name+".new"), os.O_WRONLY|os.O_CREATE|os.O_EXCL, cmdshared.OwnerOnly)
	if err != nil {
		return fmt.Errorf("%w: run as root, or use another --dir", err)
	}
	defer os.Remove(f.Name())
	defer f.Close()
	if service, err := user.Lookup("isergate"); err == nil && s.dir == filepath.Dir(cli.PackagedConfig) {
		uid, _ := strconv.Atoi(service.Uid)
		gid, _ := strconv.Atoi(service.Gid)
		if mode != cmdshared.OwnerOnly {
			uid = -1
		}
		if err := errors.Join(f.Chown(uid, gid), f.Chmod(mode)); err != nil {
			return err
		}
	}
	dir, err := os.Open(s.dir)
	if err != nil {
		return err
	}
	defer dir.Close()
	_, err = f.Write(content)
	if err = errors.Join(err, f.Sync()); err == nil && cli.Exists(s.path(name)) {
		err = fmt.Errorf("%s exists: rename it", s.path(name))
	} else if err == nil {
		err = os.Rename(f.Name(), s.path(name))
	}
	if err != nil {
		return err
	}
	s.created = append(s.created, s.path(name))
	return dir.Sync()
}

// useBucketAccess writes the S3 keys and the environment, and makes the checks use them as the node will.
func (s *setup) useBucketAccess(file string) error {
	if text, err := s.credentials(); err != nil {
		return api.Errorf(api.CodeInvalid, "S3 keys: %w", err)
	} else if err := s.renewBucketAccess(text); err != nil {
		return err
	} else if text != nil {
		if err := s.ensure(sitesetup.Credentials, text, cmdshared.GroupReadable); err != nil {
			return err
		}
	}
	if text, shared := s.shared.Files[sitesetup.Environment]; shared && !cli.Exists(s.path(sitesetup.Environment)) {
		if err := s.create(sitesetup.Environment, text, cmdshared.GroupReadable); err != nil {
			return err
		}
	}
	if file == cli.PackagedConfig || cli.Exists(s.path(sitesetup.Credentials)) {
		for _, name := range cli.CredentialVariables {
			_ = os.Unsetenv(name)
		}
		_ = os.Setenv("AWS_SHARED_CREDENTIALS_FILE", s.path(sitesetup.Credentials))
	}
	if file == cli.PackagedConfig {
		s.UseServiceEnvironment()
	}
	return nil
}

// writeSecrets writes the files that a configuration names in this directory: those of the site, or
// else new ones. A file that is there already prevails, so that a stolen secret does not come back.
// Only the master keys must match, because the site's data needs them.
func (s *setup) writeSecrets(settings *config.Config) error {
	files, err := s.siteFiles()
	if err != nil {
		return err
	}
	named := []string{settings.Encryption.KeyFile, settings.API.TokenFile, settings.API.AuthorityKey, settings.Webhook.TokenFile}
	for _, name := range slices.Sorted(maps.Keys(sitesetup.FileKeys)) {
		text, shared := files[name]
		mustMatch := shared && name == sitesetup.MasterKey
		switch {
		case !slices.Contains(named, s.path(name)):
			continue
		case cli.Exists(s.path(name)) && !mustMatch:
			if own, _ := textfile.Read(s.path(name)); shared && !bytes.Equal(own, text) { // checkMachine reports an unreadable file
				s.Warn("%s differs from that of %s, and is kept: all servers and their clients need the same one", s.path(name), s.origin)
			}
			continue
		case !shared:
			text, err = s.newSecret(name)
		}
		if err == nil {
			err = s.ensure(name, text, cmdshared.OwnerOnly)
		}
		if err != nil {
			return err
		}
	}
	if s.shared.JoinToken != "" {
		text := s.shared.JoinToken + "\n"
		if s.shared.Replaced != nil {
			text += s.shared.Replaced.ID + "\n"
		}
		_ = os.Remove(s.path(joinFile)) // of an interrupted run
		if err := s.create(joinFile, []byte(text), cmdshared.OwnerOnly); err != nil {
			return err
		}
	}
	return s.writeCertificates(settings)
}

// siteFiles returns the files that the site and --key-file provide.
func (s *setup) siteFiles() (files map[string][]byte, err error) {
	files = map[string][]byte{}
	maps.Copy(files, s.shared.Files)
	if s.masterKeys.KeyFile != "" {
		if files[sitesetup.MasterKey], err = textfile.Read(s.masterKeys.KeyFile); err != nil {
			return nil, api.Errorf(api.CodeInvalid, "--key-file: %w", err)
		}
	}
	return files, nil
}

func (s *setup) newSecret(name string) ([]byte, error) {
	switch name {
	case sitesetup.MasterKey:
		var key volumelog.MasterKey
		rand.Read(key[:])
		return fmt.Appendf(nil, "%x # ID %s\n", key[:], key.ID()), nil
	case sitesetup.APIToken:
		if s.shared.FromWitness {
			return nil, api.Errorf(api.CodeConflict, "the settings are from a witness, which has no API token: get them from a server, or copy a server's api.token and authority.key to %s", s.dir)
		}
		return cmdshared.NewAPIToken(), nil
	case sitesetup.AuthorityKey:
		if s.origin != "" {
			s.Warn("%s has no certificate authority, so this node gets a new one: add its ca.pem to the certificates that clients trust", s.origin)
		}
		return sitesetup.NewAuthority()
	}
	return nil, fmt.Errorf("%s is missing: create it first", s.path(name))
}

// ensure creates a file unless it has this content already.
func (s *setup) ensure(name string, text []byte, mode os.FileMode) error {
	if old, err := textfile.Read(s.path(name)); err != nil {
		return s.create(name, text, mode)
	} else if !bytes.Equal(old, text) {
		return fmt.Errorf("%s exists with other content: rename it, and keep it while anything uses it", s.path(name))
	}
	return nil
}

// credentials returns the AWS credentials file to write, if any.
func (s *setup) credentials() ([]byte, error) {
	switch shared := s.shared.Files[sitesetup.Credentials]; {
	case s.credentialsFile != "":
		text, err := textfile.Read(s.credentialsFile)
		if err == nil {
			s.keys, err = cmdshared.ParseCredentials(string(text))
		}
		if err != nil {
			return nil, err
		}
	case cli.Exists(s.path(sitesetup.Credentials)) && !s.renewsCredentials():
	case shared != nil:
		return shared, nil
	case s.keys.AccessKeyID == "" && os.Getenv("AWS_SESSION_TOKEN") == "": // temporary keys would expire
		s.keys.AccessKeyID, s.keys.SecretAccessKey = os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AWS_SECRET_ACCESS_KEY")
	}
	if s.keys.AccessKeyID == "" {
		return nil, nil
	} else if s.keys.SecretAccessKey == "" {
		return nil, errors.New("the secret key is empty: give both keys")
	}
	return fmt.Appendf(nil, "[default]\naws_access_key_id = %s\naws_secret_access_key = %s\n", s.keys.AccessKeyID, s.keys.SecretAccessKey), nil
}

// writeCertificates has the site's authority sign this node's certificate, unless there is one.
// The files of a former authority are replaced.
func (s *setup) writeCertificates(settings *config.Config) error {
	if settings.API.AuthorityKey == "" {
		return nil
	}
	text, err := textfile.Read(settings.API.AuthorityKey)
	if err != nil {
		return err
	}
	authority, err := sitesetup.ParseAuthority(text)
	if err != nil {
		return fmt.Errorf("%s: %w", settings.API.AuthorityKey, err)
	}
	for _, names := range [][]string{{sitesetup.TrustedFile}, {"api.crt", "api.key"}} {
		if text, err := textfile.Read(s.path(names[0])); err == nil && authority.Supersedes(text) {
			for _, name := range slices.Backward(names) {
				if err := os.Remove(s.path(name)); err != nil && !os.IsNotExist(err) {
					return err
				}
			}
		}
	}
	if err := s.ensure(sitesetup.TrustedFile, authority.Certificate(), 0o644); err != nil || cli.Exists(s.path("api.crt")) {
		return err
	}
	key, err := textfile.Read(s.path("api.key")) // of an interrupted run
	if err != nil {
		if key, err = sitesetup.NewKey(); err != nil {
			return err
		}
	}
	certificate, err := authority.Issue(key, s.certifiedNames(settings), time.Now())
	if err != nil {
		return fmt.Errorf("%s: %w", s.path("api.key"), err)
	}
	return cmp.Or(s.ensure("api.key", key, cmdshared.OwnerOnly), s.create("api.crt", certificate, 0o644))
}
