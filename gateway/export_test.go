package gateway

import (
	"crypto/tls"
	"sync"
	"sync/atomic"

	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/internal/sitesetup"
)

// Package testsite imports this one, so the tests that use it are external. They need these names.
var (
	AskDateEvery    = askDateEvery
	BelowLevel5     = belowLevel5
	ClockPoll       = clockPoll
	HoldsOf         = holdsOf
	LastServer      = lastServer
	MayBeSameBucket = mayBeSameBucket
	MeterSaveEvery  = meterSaveEvery
	MinToken        = minToken
	PprofHandler    = pprofHandler
	ReadCredentials = readCredentials
	ServesAlone     = servesAlone
)

func WithToken(s string) tcpAPI                     { return tcpAPI{token: s} }
func WithAuthority(a *sitesetup.Authority) tcpAPI   { return tcpAPI{authority: a} }
func (t tcpAPI) FollowAuthority(c config.API) error { return t.followAuthority(c) }
func (t tcpAPI) DashboardCert() tls.Certificate     { return t.dashboardCert }
func (n *Node) Secure(t tcpAPI)                     { n.secure(t) }
func (n *Node) Secured() *atomic.Pointer[tcpAPI]    { return &n.secured }
func (n *Node) Current() *config.Config             { return n.current() }
func (n *Node) MeterPath() string                   { return n.meterPath() }
func (n *Node) NoWitness() string                   { return n.noWitness }
func (n *Node) Cancel() func()                      { return n.cancel }
func (n *Node) Background() *sync.WaitGroup         { return &n.background }
func (n *Node) OutageExplains(j jobs.Name, s jobs.Subject, err error) bool {
	return n.outageExplains(j, s, err)
}
func (n *Node) CheckJoiningBucket(m *cluster.Member, b cluster.Bucket) error {
	return n.checkJoiningBucket(m, b)
}
