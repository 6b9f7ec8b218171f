package main

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/textfile"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const ownerOnly, groupReadable os.FileMode = 0o600, 0o640

func (s *setup) path(name string) string { return filepath.Join(s.dir, name) }

// unusedSample reports whether a file has just the package's settings, and the service has no data.
func unusedSample(file string) bool {
	text, _ := textfile.Read(file)
	got, _, faults := config.Parse(text)
	sample, _, _ := config.Parse([]byte("{data_dir: " + packagedHome + `, portals: ["127.0.0.1:3260"], metrics: {no_volume_histograms: true}}`))
	data, _ := os.ReadDir(packagedHome)
	return len(faults) == 0 && len(data) == 0 && reflect.DeepEqual(got, sample)
}

// create durably writes a new file that the service can read.
func (s *setup) create(name string, content []byte, mode os.FileMode) error {
	f, err := os.OpenFile(s.path(name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, ownerOnly)
	if err != nil {
		return fmt.Errorf("%w: run as root, or use another --dir", err)
	}
	defer f.Close()
	s.created = append(s.created, f.Name())
	if service, err := user.Lookup("isergate"); err == nil && s.dir == filepath.Dir(packagedConfig) {
		uid, _ := strconv.Atoi(service.Uid)
		gid, _ := strconv.Atoi(service.Gid)
		if mode != ownerOnly {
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
	return errors.Join(err, f.Sync(), dir.Sync())
}

// writeSecrets creates the keys that are missing. A further node gets those of the first.
func (s *setup) writeSecrets() error {
	if err := os.MkdirAll(s.dir, 0o755); err != nil {
		return fmt.Errorf("%w: run as root, or use another --dir", err)
	}
	var key volumelog.MasterKey
	rand.Read(key[:])
	for name, text := range map[string][]byte{"master.key": fmt.Appendf(nil, "%x # ID %s\n", key[:], key.ID()), "api.token": []byte(rand.Text() + rand.Text() + "\n")} {
		var err error
		if s.from != "" {
			if text, err = textfile.Read(filepath.Join(s.from, name)); err != nil {
				return api.Errorf(api.CodeInvalid, "--from: %w: copy the first node's whole directory", err)
			}
		} else if exists(s.path(name)) {
			continue
		}
		if err := s.ensure(name, text, ownerOnly); err != nil {
			return err
		}
	}
	if text, err := s.credentials(); err != nil {
		return api.Errorf(api.CodeInvalid, "S3 keys: %w", err)
	} else if text != nil {
		if err := s.ensure("credentials", text, groupReadable); err != nil {
			return err
		}
	}
	if exists(s.path("api.crt")) || exists(s.path("api.key")) {
		return nil
	}
	return s.writeCertificate()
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
	switch first := filepath.Join(s.from, "credentials"); {
	case s.credentialsFile != "":
		text, err := textfile.Read(s.credentialsFile)
		if err == nil {
			s.keys, err = parseCredentials(string(text))
		}
		if err != nil {
			return nil, err
		}
	case exists(s.path("credentials")):
	case s.from != "" && exists(first):
		return textfile.Read(first)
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

func (s *setup) writeCertificate() error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: "isergate " + rand.Text()}, // OpenSSL tells trusted certificates apart by subject
		NotBefore: time.Now().AddDate(0, 0, -1), NotAfter: time.Now().AddDate(10, 0, 0),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}, BasicConstraintsValid: true,
	}
	host, _ := os.Hostname()
	for _, name := range []string{s.address, host} {
		if ip := net.ParseIP(name); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else if name != "" {
			template.DNSNames = append(template.DNSNames, strings.TrimSuffix(name, "."))
		}
	}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return err
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	return errors.Join(
		s.create("api.key", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}), ownerOnly),
		s.create("api.crt", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}), 0o644))
}
