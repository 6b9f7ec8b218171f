package main

import (
	"crypto/x509"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"

	"github.com/isergate/isergate/gateway/api"
)

// clientSource keeps an API client that follows the token and CA files, which kubelet replaces
// when their Secret changes.
type clientSource struct {
	addresses         []string
	tokenFile, caFile string
	log               *slog.Logger

	mu      sync.Mutex // guards what follows
	options api.ClientOptions
	client  *api.Client
}

// current returns the last client that could be made. A reload must have succeeded.
func (s *clientSource) current() *api.Client {
	if err := s.reload(); err != nil {
		s.log.Warn("cannot reload credentials; keeping the previous ones", "err", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.client
}

func (s *clientSource) reload() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	token, err := os.ReadFile(s.tokenFile)
	var ca []byte
	if err == nil && s.caFile != "" {
		ca, err = os.ReadFile(s.caFile)
	}
	options := api.ClientOptions{Token: strings.TrimSpace(string(token)), CAPEM: string(ca)}
	if err != nil || s.client != nil && options == s.options {
		return err
	}
	if len(ca) > 0 && !x509.NewCertPool().AppendCertsFromPEM(ca) {
		return fmt.Errorf("%s holds no certificate in PEM form", s.caFile)
	}
	client, err := api.NewFailoverClient(s.addresses, options)
	if err != nil {
		return err
	}
	if s.client != nil {
		s.client.Close()
	}
	s.client, s.options = client, options
	return nil
}
