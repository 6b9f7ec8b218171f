package s3test

import (
	"context"
	"fmt"
	"os/exec"
)

// AddKey makes a Versitygw accept another key for all its buckets. A Radosgw gets a user of that name,
// who has no access until a bucket's policy grants it.
func (s *Server) AddKey(ctx context.Context, id, secret string) error {
	if s.Kind == Radosgw {
		return s.administerRadosgw(ctx, "user", "create", "--uid", id, "--display-name", id, "--access-key", id, "--secret-key", secret)
	}
	return s.administer(ctx, "create-user", "--access", id, "--secret", secret, "--role", "admin")
}

// RevokeKey undoes a Versitygw's AddKey.
func (s *Server) RevokeKey(ctx context.Context, id string) error {
	return s.administer(ctx, "delete-user", "--access", id)
}

func (s *Server) administer(ctx context.Context, args ...string) error {
	binary, err := versitygwBinary()
	if err != nil {
		return err
	}
	admin := []string{"admin", "--access", s.AccessKey, "--secret", s.SecretKey, "--region", s.Region, "--endpoint-url", s.Endpoint}
	if said, err := exec.CommandContext(ctx, binary, append(admin, args...)...).CombinedOutput(); err != nil {
		return fmt.Errorf("versitygw %s: %w: %s", args[0], err, said)
	}
	return nil
}
