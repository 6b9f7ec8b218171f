package sitetest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// FormCluster makes a cluster of running children or programs, and waits until all of them vote.
func FormCluster(t testing.TB, nodes ...*api.Client) {
	t.Helper()
	for i, n := range nodes {
		retry(t, func() error {
			if i == 0 {
				return n.InitCluster(t.Context())
			}
			token, err := nodes[0].NewToken(t.Context(), api.NewToken{})
			if err != nil {
				return err
			}
			return n.JoinCluster(t.Context(), api.JoinCluster{Token: token.Token})
		})
		retry(t, func() error {
			s, err := n.Status(t.Context())
			if err == nil && (!s.Member || s.State != api.Serving) {
				return fmt.Errorf("node %d does not serve as a member: it is %s", i, s.State)
			}
			return err
		})
	}
	retry(t, func() error {
		c, err := nodes[0].Cluster(t.Context())
		if slices.ContainsFunc(c.Nodes, func(n api.ClusterNode) bool { return !n.Voter || n.State != "up" }) {
			return fmt.Errorf("the cluster has not formed: %+v", c)
		}
		return err
	})
}

func retry(t testing.TB, try func() error) {
	t.Helper()
	deadline := time.Now().Add(patience)
	for err := try(); err != nil; err = try() {
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
		time.Sleep(25 * time.Millisecond)
	}
}
