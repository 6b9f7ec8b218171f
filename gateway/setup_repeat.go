package gateway

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/isergate/isergate/cluster/identity"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/masterkey"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/textfile"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// CheckSameCluster returns an error unless a configured node has joined the cluster that issued a
// token, or will join it when it starts. It reads only the node's files, and does not use the token up.
func CheckSameCluster(c *config.Config, token string) error {
	given, err := identity.ParseToken(token)
	if err != nil {
		return rules.Invalid(`invalid or truncated token: create one with "isergate cluster token --keys" on a node of the site`)
	}
	var authorities []string
	if id, err := identity.Load(filepath.Join(c.DataDir, "cluster")); err == nil {
		for _, root := range id.Roots {
			authorities = append(authorities, identity.Fingerprint(root))
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if text, err := textfile.Read(c.Cluster.TokenFile); err == nil && authorities == nil {
		line, _, _ := strings.Cut(string(text), "\n")
		if pending, err := identity.ParseToken(line); err == nil {
			authorities = []string{pending.Authority}
		}
	}
	if !slices.Contains(authorities, given.Authority) {
		return rules.Conflict("this node was not set up for the cluster that issued the token: check where the token is from; " +
			"if the site was rebuilt and this node has a new data disk, give --existing-site in place of --if-not-exists")
	}
	return nil
}

// HasMasterKeys reports whether the source own provides every key of the source wanted.
func HasMasterKeys(ctx context.Context, own, wanted config.Encryption) (bool, error) {
	want, err := masterkey.Read(ctx, wanted)
	if err != nil || len(want) == 0 {
		return err == nil, err
	}
	has, err := masterkey.Read(ctx, own)
	return !slices.ContainsFunc(want, func(k volumelog.MasterKey) bool { return !slices.Contains(has, k) }), err
}
