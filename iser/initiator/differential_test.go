package initiator

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator/internal/target"
	"github.com/isergate/isergate/iser/initiator/internal/tgtd"
	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/iscsi/pdu"
)

// These tests send the same requests to tgt and to our target. A request that only we refuse must
// be listed with its reason, and a listed request must be refused. iser/CONFORMANCE.md has a summary.

// rawLogin sends one request for each non-empty text, whose keys are separated by "|", and reports
// whether the full feature phase was reached.
func rawLogin(t *testing.T, portal, targetName string, id byte, security, operational string) bool {
	t.Helper()
	c, err := DialConn(testContext(t), Options{Portal: portal})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(time.Minute))
	expand := strings.NewReplacer("|", "\x00", "$target", targetName, "$TARGET", strings.ToUpper(targetName))
	req := pdu.LoginRequest{Transit: true, ISID: pdu.ISID{0x80, 5: id}, ITT: 1}
	for stage, text := range []string{security, operational} {
		if text == "" {
			continue
		}
		req.CSG, req.NSG = pdu.Stage(stage), pdu.StageFullFeature
		if req.CSG == pdu.StageSecurity && operational != "" {
			req.NSG = pdu.StageOperational
		}
		if err := c.SendMessage(&req, []byte(expand.Replace(text+"|"))); err != nil {
			t.Fatal(err)
		}
		var resp pdu.LoginResponse
		p, err := c.Receive()
		if err != nil || resp.Decode(&p.Header) != nil || resp.Status != pdu.LoginSuccess || !resp.Transit {
			return false
		}
		req.ExpStatSN = resp.StatSN.Next()
	}
	return true
}

func TestDifferentialLogins(t *testing.T) {
	t.Parallel()
	testtier.System.Need(t, "tgtd")
	peer, own := tgtd.Start(t), target.Start(t, iscsi.Options{}, nil, 2048, 512)
	const (
		host      = "InitiatorName=" + testInitiator
		normal    = host + "|TargetName=$target|SessionType=Normal"
		discovery = host + "|SessionType=Discovery"
		named     = "TargetName=$target|SessionType=Normal|InitiatorName="
		keys      = "HeaderDigest=None"
		ambiguous = "the two sides could disagree on the value in force"
	)
	if !rawLogin(t, peer.Portal, tgtd.Target, 255, "", normal) {
		t.Fatal("tgt refuses a plain login")
	}
	for i, c := range []struct{ security, operational, reason string }{
		{"", normal, ""},
		{"", discovery, ""},
		{"", named + "iqn.2008-11.org.linux-kvm:Web1", ""},
		{"", named + "iqn.2008-11.org.linux-kvm:Web server, old (2)", ""},
		{"", named + "iqn.1991-05.com.microsoft:WIN-AB12", ""},
		{"", named + "iqn.1991-05.com.microsoft:sql_01", ""},
		{"", named + "IQN.1991-05.COM.MICROSOFT:BÜRO", ""},
		{"", named + "iqn.2010-4.org.ipxe", ""},
		{"", named + "iqn.host", ""},
		{"", named + "eui.02004567A425678D", ""},
		{"", named + "naa.52004567BA64678D", ""},
		{"", named + "host", "without a naming authority, hosts collide and replace each other's sessions"},
		{"", named, "an empty name identifies no host"},
		{"", named + "iqn.2026-01.a:\x1b[2J", "control characters would reach terminals"},
		{"", named + "iqn.2026-01.a:" + strings.Repeat("a", 220), "the name does not fit a reservation's TransportID"},
		{"", host + "|TargetName=$TARGET", ""},
		{"", host + "|TargetName=$target", ""},
		{"", discovery + "|TargetName=", ""},
		{"", discovery + "|TargetName=$target", ""},
		{"", discovery + "|TargetName=iqn.2026-01.a:absent", "named discovery is authorized by the target that it names"},
		{"", discovery + "|MaxBurstLength=262144|InitialR2T=No", ""},
		{normal + "|AuthMethod=None", "", ""},
		{normal, keys, ""},
		{normal + "|AuthMethod=KRB5,SRP,None", keys, ""},
		{normal + "|AuthMethod=CHAP,None|InitiatorAlias=a", normal + "|InitiatorAlias=a", ""},
		{discovery + "|AuthMethod=CHAP,None", discovery, ""},
		{normal + "|AuthMethod=None|X-com.example.key=1", keys, ""},
		{normal + "|AuthMethod=None", host + "2", "the login was authorized for another name"},
		{normal + "|AuthMethod=None", "SessionType=Discovery", "the login was authorized for another session type"},
		{normal + "|AuthMethod=None|MaxBurstLength=512", keys, ambiguous},
		{"", normal + "|AuthMethod=None", "authentication cannot be negotiated after its stage"},
		{"", normal + "|InitialR2T=No|InitialR2T=Yes", ambiguous},
		{"", normal + "|InitiatorAlias=||", ""},
		{"", normal + "|X-com.example.key=1|X#NodeArchitecture=a|Unknown=1", ""},
		{"", normal + "|IFMarker=Yes|OFMarker=Yes|IFMarkInt=1~65535|OFMarkInt=2048", ""},
		{"", normal + "|ErrorRecoveryLevel=2|MaxConnections=32|MaxOutstandingR2T=16", ""},
		{"", normal + "|FirstBurstLength=262144|MaxBurstLength=0x2000", ""},
		{"", normal + "|MaxBurstLength=16777216|DefaultTime2Wait=9999|ImmediateData=yes", ""},
		{"", normal + "|DataPDUInOrder=No|DataSequenceInOrder=No|RDMAExtensions=No", ""},
	} {
		theirs := rawLogin(t, peer.Portal, tgtd.Target, byte(i), c.security, c.operational)
		ours := rawLogin(t, own.Portal, target.Name, byte(i), c.security, c.operational)
		switch {
		case ours != (c.reason == ""):
			t.Errorf("%q, %q: accepted by tgt: %v, by us: %v; listed reason: %q", c.security, c.operational, theirs, ours, c.reason)
		case theirs && !ours:
			t.Logf("only we refuse %.100q, %.100q: %s", c.security, c.operational, c.reason)
		}
	}
}

// probeCDBs are valid commands in hexadecimal. Each is sent as it is, and then with each bit after
// the opcode flipped. Bytes marked with * are addresses or lengths and stay as they are.
var probeCDBs = []struct {
	cdb string
	out int // bytes of data-out, all zero
}{
	{"00 00 00 00 00 00", 0},
	{"03 00 00 00 *fc 00", 0},
	{"04 00 00 00 00 00", 0},
	{"08 00 *00 *00 *01 00", 0},
	{"0a 00 *00 *00 *01 00", 512},
	{"12 00 00 *00 *24 00", 0},
	{"12 01 00 *00 *ff 00", 0},
	{"12 01 83 *00 *ff 00", 0},
	{"12 01 b0 *00 *ff 00", 0},
	{"15 10 00 00 *04 00", 4},
	{"16 00 00 00 00 00", 0},
	{"17 00 00 00 00 00", 0},
	{"1a 00 3f 00 *ff 00", 0},
	{"1a 00 08 00 *ff 00", 0},
	{"1b 00 00 00 01 00", 0},
	{"1d 04 00 *00 *00 00", 0},
	{"1e 00 00 00 00 00", 0},
	{"25 00 00 00 00 00 00 00 00 00", 0},
	{"28 00 *00 *00 *00 *00 00 *00 *01 00", 0},
	{"2a 00 *00 *00 *00 *00 00 *00 *01 00", 512},
	{"2e 00 *00 *00 *00 *00 00 *00 *01 00", 512},
	{"2f 02 *00 *00 *00 *00 00 *00 *01 00", 512},
	{"34 00 *00 *00 *00 *00 00 *00 *01 00", 0},
	{"35 00 *00 *00 *00 *00 00 *00 *00 00", 0},
	{"41 00 *00 *00 *00 *08 00 *00 *01 00", 512},
	{"42 00 00 00 00 00 00 *00 *08 00", 8},
	{"55 10 00 00 00 00 00 *00 *08 00", 8},
	{"5a 00 3f 00 00 00 00 *00 *ff 00", 0},
	{"5e 00 00 00 00 00 00 *00 *ff 00", 0},
	{"5f 06 00 00 00 *00 *00 *00 *18 00", 24},
	{"88 00" + lba64 + "*00 *00 *00 *01 00 00", 0},
	{"89 00" + lba64 + "*00 *00 *00 *01 00 00", 1024},
	{"8a 00" + lba64 + "*00 *00 *00 *01 00 00", 512},
	{"8b 00" + lba64 + "*00 *00 *00 *01 00 00", 512},
	{"8e 00" + lba64 + "*00 *00 *00 *01 00 00", 512},
	{"8f 02" + lba64 + "*00 *00 *00 *01 00 00", 512},
	{"90 00" + lba64 + "*00 *00 *00 *01 00 00", 0},
	{"91 00" + lba64 + "*00 *00 *00 *00 00 00", 0},
	{"93 00" + lba64 + "*00 *00 *00 *01 00 00", 512},
	{"9e 10" + lba64 + "*00 *00 *00 *20 00 00", 0},
	{"9e 12" + lba64 + "*00 *00 *00 *18 00 00", 0},
	{"a0 00 00 00 00 00 *00 *00 *01 *00 00 00", 0},
	{"a3 0c 00 00 00 00 *00 *00 *10 *00 00 00", 0},
	{"a8 00 *00 *00 *00 *00 *00 *00 *00 *01 00 00", 0},
	{"aa 00 *00 *00 *00 *00 *00 *00 *00 *01 00 00", 512},
	{"ae 00 *00 *00 *00 *00 *00 *00 *00 *01 00 00", 512},
	{"af 02 *00 *00 *00 *00 *00 *00 *00 *01 00 00", 512},
}

const lba64 = " *00 *00 *00 *00 *00 *00 *00 *00 "

// refusal lists the flipped bits that only we refuse in one byte of some commands.
type refusal struct {
	opcodes []byte
	index   int // 0: the whole command
	bits    byte
	reason  string
}

const reservedFlag = "standards put new options in the reserved bits of byte 1; success would claim to honour them"

var refusals = []refusal{
	{[]byte{0x04}, 0, 0, "FORMAT UNIT: not implemented, and success would suggest that data was erased"},
	{[]byte{0x12}, 1, 0x02, "CmdDt asks for command support data, which is not implemented"},
	{[]byte{0x12}, 2, 0x80, "no such VPD page"},
	{[]byte{0x15, 0x55}, 1, 0x02, "RTD would have to reset the mode pages"},
	{[]byte{0x16, 0x17}, 1, 0x1F, "a third-party or extent reservation would protect the wrong host or range"},
	{[]byte{0x1A}, 2, 0x08, "mode page 0 is vendor specific"},
	{[]byte{0x1A, 0x5A}, 3, 0xFF, "reserved subpage codes with page 3Fh"},
	{[]byte{0x1D}, 1, 0xE0, "SELFTEST contradicts a self-test code"},
	{[]byte{0x2E, 0x8E, 0xAE}, 1, 0x04, "a reserved BYTCHK value names no comparison"},
	{[]byte{0x41, 0x93}, 1, 0x07, "PBDATA, LBDATA and RelAdr change what is written, or where"},
	{[]byte{0xA0}, 2, 0xFC, "the requested kind of LUN list is not supported"},

	{[]byte{0x00, 0x1E, 0xA0}, 1, 0x1F, reservedFlag},
	{[]byte{0x03, 0x1B, 0x25, 0x42}, 1, 0x1E, reservedFlag},
	{[]byte{0x12, 0x34, 0x90}, 1, 0x1C, reservedFlag},
	{[]byte{0x35, 0x91}, 1, 0x18, reservedFlag},
	{[]byte{0x15, 0x55}, 1, 0x0C, reservedFlag},
	{[]byte{0x1D, 0x2E, 0x2F, 0x8E, 0x8F, 0xAE, 0xAF}, 1, 0x08, reservedFlag},
	{[]byte{0x1A, 0x5A}, 1, 0x07, reservedFlag},
	{[]byte{0x8B}, 1, 0x05, reservedFlag},
}

func TestDifferentialCDBs(t *testing.T) {
	t.Parallel()
	testtier.System.Need(t, "tgtd")
	peer := tgtd.Start(t)
	own := target.Start(t, iscsi.Options{}, nil, uint64(peer.Size/512), 512)
	open := func(portal, name string, number uint16) *LUN {
		s := mustDial(t, Options{Portal: portal, InitiatorName: testInitiator, TargetName: name, PingInterval: -1})
		l, err := s.OpenLUN(testContext(t), number)
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	theirs, ours := open(peer.Portal, tgtd.Target, tgtd.LUN), open(own.Portal, target.Name, target.LUN)
	accepts := func(l *LUN, cdb []byte, n int) bool {
		var out, in []byte
		if n > 0 {
			out = make([]byte, n)
		} else {
			in = make([]byte, 4096)
		}
		_, err := l.Do(testContext(t), cdb, out, in)
		if err != nil && !errors.As(err, new(*StatusError)) {
			t.Fatalf("% x: %v", cdb, err)
		}
		return err == nil
	}
	var sent, both, listed int
	used := make([]bool, len(refusals))
	// unlisted sends cdb with one bit flipped, and reports whether only we refuse it, for no reason.
	unlisted := func(cdb []byte, out, index int, bit byte) bool {
		cdb = slices.Clone(cdb)
		cdb[index] ^= bit
		sent++
		byThem, byUs := accepts(theirs, cdb, out), accepts(ours, cdb, out)
		if byThem && byUs {
			both++
		}
		if byUs || !byThem {
			return false
		}
		for i, r := range refusals {
			if slices.Contains(r.opcodes, cdb[0]) && (r.index == 0 || r.index == index && r.bits&bit != 0) {
				used[i] = true
				listed++
				return false
			}
		}
		return true
	}
	for _, p := range probeCDBs {
		fields := strings.Fields(p.cdb)
		cdb := make([]byte, len(fields))
		for i, f := range fields {
			if _, err := fmt.Sscanf(strings.TrimPrefix(f, "*"), "%x", &cdb[i]); err != nil {
				t.Fatal(err)
			}
		}
		if unlisted(cdb, p.out, 0, 0) {
			t.Errorf("only we refuse % x", cdb)
		}
		for i := 1; i < len(cdb); i++ {
			var bits byte
			for bit := byte(1); bit != 0 && fields[i][0] != '*'; bit <<= 1 {
				if unlisted(cdb, p.out, i, bit) {
					bits |= bit
				}
			}
			if bits != 0 {
				t.Errorf("only we refuse % x with any of the bits %#02x of byte %d flipped", cdb, bits, i)
			}
		}
	}
	for i, r := range refusals {
		if !used[i] {
			t.Errorf("no longer a difference: opcodes % x, byte %d: %s", r.opcodes, r.index, r.reason)
		}
	}
	t.Logf("%d CDBs: %d accepted by both, %d refused only by us", sent, both, listed)
	if both < sent/2 {
		t.Error("most probes were refused, so the comparison shows little")
	}
}
