package nodecmd

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/initiator/bench"
	"github.com/isergate/isergate/iser/iscsi/pdu"
	"github.com/isergate/isergate/iser/verbs"
)

// A run that measured nothing, or not all, is no success.
func TestBenchVerdict(t *testing.T) {
	gone := &initiator.StatusError{Status: initiator.CheckCondition, Sense: initiator.Sense{Key: initiator.KeyIllegalRequest, ASC: noUnit}}
	away := &initiator.StatusError{Status: initiator.CheckCondition, Sense: initiator.Sense{Key: initiator.KeyNotReady, ASC: 0x04, ASCQ: 0x03}}
	for _, c := range []struct {
		r    bench.Result
		text string
	}{
		{bench.Result{}, "no operation"},
		{bench.Result{Busy: 5}, "BUSY 5 times"},
		{bench.Result{Operations: 9, Unfinished: 4, Busy: 5}, "4 operations did not complete within 10s after --time; the target answered BUSY 5 times"},
		{bench.Result{Operations: 9, Errors: 100, FirstError: gone.Error(), Permanent: gone}, "the target has no LUN 3"},
		{bench.Result{Operations: 9, Errors: 100, FirstError: away.Error(), Permanent: away}, "ended early, because the target refused 100 operations in a row: 100 of 109 operations failed"},
		{bench.Result{Operations: 9, Errors: 100, FirstError: away.Error(), Permanent: away}, `LUN 3 is not ready: see "isergate volume list"`},
	} {
		if err := verdict(t.Context(), &c.r, 3); err == nil || !strings.Contains(err.Error(), c.text) {
			t.Errorf("%+v: %v", c.r, err)
		}
	}
	if err := verdict(t.Context(), &bench.Result{Operations: 1}, 3); err != nil {
		t.Error(err)
	}
	for status, text := range map[uint16]string{loginInitiatorError: "use iser://", loginOutOfResources: "iser.memory", loginForbidden: "acl add"} {
		err := benchError("iscsi://h/t/0", 0, benchFlags{}, &initiator.LoginError{Status: pdu.LoginStatus(status)})
		if !strings.Contains(err.Error(), text) {
			t.Errorf("login status %04x: %v", status, err)
		}
	}
}

func TestBenchMemlockAdvice(t *testing.T) {
	text := benchError("iser://gw/t/0", 0, benchFlags{}, &verbs.MemlockError{Limit: 8 << 20}).Error()
	for _, want := range []string{"ulimit -l", "--depth", "provider=iwarp"} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in %q", want, text)
		}
	}
}
