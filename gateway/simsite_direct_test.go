package gateway

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/objectstore"
)

var testWorlds sync.Map // *simWorld by *testing.T

// worldOf returns the world of a test that has made its own bubble. Such tests may be parallel.
func worldOf(t *testing.T) *simWorld {
	w, ok := testWorlds.Load(t)
	if !ok {
		w = newWorld(t, 0)
		testWorlds.Store(t, w)
		t.Cleanup(func() { testWorlds.Delete(t) })
	}
	return w.(*simWorld)
}

// siteLink is a URL of its own for a store. The methods of Bucket reach the store directly.
type siteLink struct {
	objectstore.Bucket
	*simLink
	url string
}

func linkTo(t *testing.T, store objectstore.Bucket) *siteLink {
	w := worldOf(t)
	w.aliases++
	b := w.newBucket(fmt.Sprint("alias", w.aliases))
	b.store, b.onlyLink = store, &simLink{bucket: b}
	return &siteLink{store, b.onlyLink, b.url}
}

func (l *siteLink) URL() string { return l.url }

// beforePut calls f before each put, which fails with its error.
func (l *siteLink) beforePut(f func(key string) error) {
	l.intercept(func(op objectstore.Op, key string) error {
		if op != objectstore.OpPut {
			return nil
		}
		return f(key)
	})
}

// simSite is a standalone site of a simWorld, for tests that call the Node without the API.
type simSite struct {
	*Node
	t    *testing.T
	node *simNode
	link *siteLink
}

func newSimSite(t *testing.T, store objectstore.Bucket) *simSite {
	link := linkTo(t, store)
	n := worldOf(t).newSite(link.bucket.name+"-", siteOptions{
		bucket: link.bucket, keys: []string{strings.Repeat("1", 64)},
		configure: func(c *config.Config) {
			c.Open, c.Cache.ObjectAge = false, 50*time.Millisecond
			c.Scrub.Disabled = true // its daily turn follows the random UUID, and would add to counted requests
		},
	}).nodes[0]
	return &simSite{Node: n.gateway(), t: t, node: n, link: link}
}

// restart stops the node, unless the test has done so, and starts it again.
func (s *simSite) restart() {
	noError(s.t, s.node.stop())
	noError(s.t, s.node.start())
	s.Node = s.node.gateway()
}
