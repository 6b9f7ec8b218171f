package health

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/paths"
)

// A node that has failed cannot say which hosts it served. So each node records its hosts in the ledger,
// and a logout removes a host from the records of all nodes.

const loginPrefix = "login/" // the node's ID, and the quoted target and initiator: loginRecord

type loginRecord struct {
	Silent bool `json:"silent,omitempty"`
}

// The subjects of host_cut_off.
const (
	cutByNode    = "node"
	cutByNetwork = "network"
)

func loginKey(u paths.Use) string {
	return fmt.Sprintf("%s%s/%+q%+q", loginPrefix, u.Node, u.Target, u.Initiator)
}

func parseLoginKey(key string) (u paths.Use, ok bool) {
	rest, isLogin := strings.CutPrefix(key, loginPrefix)
	u.Node, rest, _ = strings.Cut(rest, "/")
	target, _ := strconv.QuotedPrefix(rest) // an error leaves it empty, which the key then does not match
	u.Target, _ = strconv.Unquote(target)
	u.Initiator, _ = strconv.Unquote(rest[len(target):])
	return u, isLogin && loginKey(u) == key
}

func parseLogin(key, value string) (paths.Use, bool) {
	u, ok := parseLoginKey(key)
	if ok {
		u.Silent = cmp.Or(decode[loginRecord](value), new(loginRecord)).Silent
	}
	return u, ok
}

// Logins returns the hosts that the nodes have recorded.
func (l *Ledger) Logins() (uses []paths.Use) {
	records := l.shared.Records(loginPrefix)
	for _, key := range slices.Sorted(maps.Keys(records)) {
		if u, ok := parseLogin(key, records[key]); ok {
			uses = append(uses, u)
		}
	}
	return uses
}

// ChangeLogins removes the records for which drop is true, and then adds or replaces others.
func (l *Ledger) ChangeLogins(ctx context.Context, drop func(paths.Use) bool, add []paths.Use) error {
	return l.shared.UpdateRecords(ctx, func(records map[string]string) {
		maps.DeleteFunc(records, func(key, value string) bool {
			u, ok := parseLogin(key, value)
			return ok && drop(u)
		})
		for _, u := range add {
			records[loginKey(u)] = encode(loginRecord{u.Silent})
		}
	})
}

// cutOff finds the hosts that a failure has left without a path.
func (e *evaluation) cutOff(volumes map[string]*api.VolumeSummary) {
	for _, loss := range e.Paths.Losses() {
		subject := cutByNode
		if loss.Network {
			subject = cutByNetwork
		}
		f, _ := e.problem(api.ProblemHostCutOff, subject)
		f.on(loss.Node).addHost(loss.Host)
		for _, id := range loss.Volumes {
			if s := volumes[id.String()]; s != nil {
				f.affects(s.Name)
			}
		}
		cause := "the loss of %s"
		f.Next, f.Command = "Bring the node back, or log the host in to another one. Give it a path to every server, with multipath.", "isergate host list"
		if loss.Network {
			cause = "a silent connection to %s"
			f.Next = "Check the host, and the network between it and the nodes. If it was switched off without logging out, acknowledge this problem."
		}
		f.summarize = func(volumes string) string {
			return fmt.Sprintf("I/O of %s is frozen: %s has left no path to %s.", paths.HostNames(f.Hosts), fmt.Sprintf(cause, e.names(f.Nodes)), volumes)
		}
	}
}
