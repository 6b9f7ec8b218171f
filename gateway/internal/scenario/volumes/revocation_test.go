package volumes

import (
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	iscsiclient "github.com/isergate/isergate/iser/initiator"
)

func TestSessionRulesHoldOnEveryNode(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx := w.T, w.T.Context()
		nodes := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3}).Nodes
		c, host := nodes[0].Client, w.NewHost(Initiator)
		host.Chap = &iscsiclient.CHAP{User: "u", Secret: "the-old-secret"}
		NoError(t, ErrorOf(c.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, Target: IQN, LUN: new(0)})))
		NoError(t, ErrorOf(c.AddACL(ctx, IQN, api.AddACL{Initiator: Initiator, CHAPUser: "u", CHAPSecret: []byte(host.Chap.Secret)})))
		var disks []*SimDisk
		for _, n := range nodes[1:] {
			session, err := host.Login(n, IQN)
			NoError(t, err)
			d, err := session.Attach(0)
			NoError(t, err)
			disks = append(disks, d)
		}
		if err := c.DeleteTarget(ctx, IQN); api.ReasonOf(err) != api.ReasonTargetInUse {
			t.Fatalf("a node without sessions deletes the target: %v", err)
		}

		next := []byte("the-new-secret")
		NoError(t, ErrorOf(c.RotateCHAP(ctx, IQN, Initiator, api.RotateCHAP{CHAPSecret: next})))
		for _, d := range disks {
			d.MustFill('a')
		}
		NoError(t, ErrorOf(c.AddACL(ctx, IQN, api.AddACL{Initiator: Initiator, CHAPUser: "u", CHAPSecret: next})))
		time.Sleep(time.Second)
		for i, d := range disks {
			if d.Flush() == nil {
				t.Errorf("a session with the old secret survives at %s", nodes[i+1].Name)
			}
		}
		NoError(t, c.DeleteTarget(ctx, IQN))
	})
}

func TestRevocationReachesTheStandby(t *testing.T) {
	RunPair(t, SharedKey, func(t *testing.T, p *SitePair) {
		ctx := t.Context()
		kept, first, second := p.Token(p.A, "kept"), p.Token(p.A, "first"), p.Token(p.A, "second")
		p.SwitchOver(p.A, p.B)
		own := p.Token(p.A, "own")
		NoError(t, p.B.Client().RevokeAccessToken(ctx, "first"))
		if time.Sleep(30 * time.Second); first(p.A) || !second(p.A) {
			t.Errorf("at the standby: %+v", p.A.Nodes[0].Gateway().Parts.Catalog.State().Tokens)
		}

		NoError(t, p.A.Client().StopStandby(ctx))
		NoError(t, p.B.Client().RevokeAccessToken(ctx, "second"))
		NoError(t, ErrorOf(p.A.Client().FollowSite(ctx, api.FollowSite{URL: p.Bucket.URL})))
		if p.SwitchOver(p.B, p.A); second(p.A) || !kept(p.A) || !own(p.A) {
			t.Errorf("after the way back: %+v", p.A.Nodes[0].Gateway().Parts.Catalog.State().Tokens)
		}
	})
}

// The site that was taken over stops publishing before it follows.
func TestRevocationReachesAStoppedSite(t *testing.T) {
	RunPair(t, SharedKey, func(t *testing.T, p *SitePair) {
		ctx, kept, leaked := t.Context(), p.Token(p.A, "kept"), p.Token(p.A, "leaked")
		NoError(t, p.A.Client().Drain(ctx))
		time.Sleep(time.Minute)
		p.Promote(p.B, api.PromoteSite{Force: true})
		NoError(t, p.B.Client().RevokeAccessToken(ctx, "leaked"))
		NoError(t, p.A.Client().StopStandby(ctx))
		NoError(t, ErrorOf(p.A.Client().FollowSite(ctx, api.FollowSite{URL: p.Bucket.URL, SetAside: true})))
		if time.Sleep(30 * time.Second); leaked(p.A) || !kept(p.A) {
			t.Errorf("%+v", p.A.Nodes[0].Gateway().Parts.Catalog.State().Tokens)
		}
	})
}

func TestPromotionReplacesACLEntries(t *testing.T) {
	const drill = Initiator + "-drill"
	for _, o := range []SiteOptions{SharedKey, {}} {
		RunPair(t, o, func(t *testing.T, p *SitePair) {
			ctx, a, b := t.Context(), p.A.Client(), p.B.Client()
			secured := func(name, secret string) api.AddACL {
				return api.AddACL{Initiator: name, CHAPUser: "u", CHAPSecret: []byte(secret)}
			}
			NoError(t, ErrorOf(b.CreateTarget(ctx, api.CreateTarget{Name: IQN})))
			for _, name := range []string{Initiator + "-weak", Initiator + "-other"} {
				NoError(t, ErrorOf(a.AddACL(ctx, IQN, secured(name, "production-secret"))))
			}
			for _, r := range []api.AddACL{{Initiator: drill}, {Initiator: Initiator + "-weak"}, secured(Initiator+"-other", "standby-secret")} {
				NoError(t, ErrorOf(b.AddACL(ctx, IQN, r)))
			}
			NoError(t, a.Drain(ctx))
			time.Sleep(time.Minute)
			WantText(t, p.Promote(p.B, api.PromoteSite{Force: true}).Warnings, drill)

			want := map[string]string{Initiator + "-weak": "production-secret", Initiator + "-other": "production-secret"}
			if o.Keys == nil { // no secret was published
				want = map[string]string{Initiator + "-other": "standby-secret"}
			}
			acls := new(p.B.Nodes[0].Gateway().Parts.Catalog.State()).Target(IQN).ACLs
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
