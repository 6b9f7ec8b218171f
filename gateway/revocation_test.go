package gateway

import (
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	iscsiclient "github.com/isergate/isergate/iser/initiator"
)

func TestSessionRulesHoldOnEveryNode(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		t, ctx := w.t, w.t.Context()
		nodes := w.newSite("a", siteOptions{bucket: w.newBucket("first"), nodes: 3}).nodes
		c, host := nodes[0].client, w.newHost(initiator)
		host.chap = &iscsiclient.CHAP{User: "u", Secret: "the-old-secret"}
		noError(t, errorOf(c.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, Target: iqn, LUN: new(0)})))
		noError(t, errorOf(c.AddACL(ctx, iqn, api.AddACL{Initiator: initiator, CHAPUser: "u", CHAPSecret: []byte(host.chap.Secret)})))
		var disks []*simDisk
		for _, n := range nodes[1:] {
			session, err := host.login(n, iqn)
			noError(t, err)
			d, err := session.attach(0)
			noError(t, err)
			disks = append(disks, d)
		}
		if err := c.DeleteTarget(ctx, iqn); api.ReasonOf(err) != api.ReasonTargetInUse {
			t.Fatalf("a node without sessions deletes the target: %v", err)
		}

		next := []byte("the-new-secret")
		noError(t, errorOf(c.RotateCHAP(ctx, iqn, initiator, api.RotateCHAP{CHAPSecret: next})))
		for _, d := range disks {
			d.mustFill('a')
		}
		noError(t, errorOf(c.AddACL(ctx, iqn, api.AddACL{Initiator: initiator, CHAPUser: "u", CHAPSecret: next})))
		time.Sleep(time.Second)
		for i, d := range disks {
			if d.flush() == nil {
				t.Errorf("a session with the old secret survives at %s", nodes[i+1].name)
			}
		}
		noError(t, c.DeleteTarget(ctx, iqn))
	})
}

func TestRevocationReachesTheStandby(t *testing.T) {
	runPair(t, sharedKey, func(t *testing.T, p *sitePair) {
		ctx := t.Context()
		kept, first, second := p.token(p.a, "kept"), p.token(p.a, "first"), p.token(p.a, "second")
		p.switchOver(p.a, p.b)
		own := p.token(p.a, "own")
		noError(t, p.b.client().RevokeAccessToken(ctx, "first"))
		if time.Sleep(30 * time.Second); first(p.a) || !second(p.a) {
			t.Errorf("at the standby: %+v", p.a.nodes[0].gateway().catalog.State().Tokens)
		}

		noError(t, p.a.client().StopStandby(ctx))
		noError(t, p.b.client().RevokeAccessToken(ctx, "second"))
		noError(t, errorOf(p.a.client().FollowSite(ctx, api.FollowSite{URL: p.bucket.url})))
		if p.switchOver(p.b, p.a); second(p.a) || !kept(p.a) || !own(p.a) {
			t.Errorf("after the way back: %+v", p.a.nodes[0].gateway().catalog.State().Tokens)
		}
	})
}

// The site that was taken over stops publishing before it follows.
func TestRevocationReachesAStoppedSite(t *testing.T) {
	runPair(t, sharedKey, func(t *testing.T, p *sitePair) {
		ctx, kept, leaked := t.Context(), p.token(p.a, "kept"), p.token(p.a, "leaked")
		noError(t, p.a.client().Drain(ctx))
		time.Sleep(time.Minute)
		p.promote(p.b, api.PromoteSite{Force: true})
		noError(t, p.b.client().RevokeAccessToken(ctx, "leaked"))
		noError(t, p.a.client().StopStandby(ctx))
		noError(t, errorOf(p.a.client().FollowSite(ctx, api.FollowSite{URL: p.bucket.url, SetAside: true})))
		if time.Sleep(30 * time.Second); leaked(p.a) || !kept(p.a) {
			t.Errorf("%+v", p.a.nodes[0].gateway().catalog.State().Tokens)
		}
	})
}

func TestPromotionReplacesACLEntries(t *testing.T) {
	const drill = initiator + "-drill"
	for _, o := range []siteOptions{sharedKey, {}} {
		runPair(t, o, func(t *testing.T, p *sitePair) {
			ctx, a, b := t.Context(), p.a.client(), p.b.client()
			secured := func(name, secret string) api.AddACL {
				return api.AddACL{Initiator: name, CHAPUser: "u", CHAPSecret: []byte(secret)}
			}
			noError(t, errorOf(b.CreateTarget(ctx, api.CreateTarget{Name: iqn})))
			for _, name := range []string{initiator + "-weak", initiator + "-other"} {
				noError(t, errorOf(a.AddACL(ctx, iqn, secured(name, "production-secret"))))
			}
			for _, r := range []api.AddACL{{Initiator: drill}, {Initiator: initiator + "-weak"}, secured(initiator+"-other", "standby-secret")} {
				noError(t, errorOf(b.AddACL(ctx, iqn, r)))
			}
			noError(t, a.Drain(ctx))
			time.Sleep(time.Minute)
			wantText(t, p.promote(p.b, api.PromoteSite{Force: true}).Warnings, drill)

			want := map[string]string{initiator + "-weak": "production-secret", initiator + "-other": "production-secret"}
			if o.keys == nil { // no secret was published
				want = map[string]string{initiator + "-other": "standby-secret"}
			}
			acls := new(p.b.nodes[0].gateway().catalog.State()).Target(iqn).ACLs
			for _, acl := range acls {
				if acl.CHAP == nil || string(acl.CHAP.Secret) != want[acl.Initiator] {
					t.Errorf("%s has the wrong credentials", acl.Initiator)
				}
			}
			if len(acls) != len(want) {
				t.Errorf("entries: %+v", acls)
			}
		})
	}
}
