package iscsi

import (
	"errors"
	"strings"
	"testing"

	"github.com/isergate/isergate/iser/scsi/reservation"
)

// hostNames maps names to their normalized form, or to "" if they are refused.
var hostNames = map[string]string{
	"iqn.1991-05.com.microsoft:WIN-AB12": "iqn.1991-05.com.microsoft:win-ab12",
	"IQN.1991-05.com.microsoft:sql_01":   "iqn.1991-05.com.microsoft:sql_01",
	"eui.02004567A425678D":               "eui.02004567a425678d",
	"iqn.2008-11.org.linux-kvm:BÜRO 2":   "iqn.2008-11.org.linux-kvm:büro%202",
	"iqn.no-date":                        "iqn.no-date",
	"iqn.a,i,0x1":                        "iqn.a%2ci%2c0x1",
	"":                                   "",
	"iqn.":                               "",
	"host":                               "",
	"iqn.a\n":                            "",
	"iqn.a\xff":                          "",
	"iqn.a\u202e":                        "",
	"iqn." + strings.Repeat("a", 220):    "",
}

func TestParseName(t *testing.T) {
	for name, want := range hostNames {
		if got, err := ParseName(name); got != want || errors.Is(err, ErrName) != (want == "") {
			t.Errorf("%q: got %q, %v; want %q", name, got, err, want)
		}
	}
}

// Every standard name is accepted. Every accepted name is stable and can hold a reservation.
func FuzzParseName(f *testing.F) {
	for name := range hostNames {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, text string) {
		name, err := ParseName(text)
		if err != nil {
			if CheckName(text) == nil {
				t.Fatal(err)
			}
			return
		}
		if again, err := ParseName(name); again != name {
			t.Errorf("%q becomes %q, %v", name, again, err)
		}
		if got, _, _ := reservation.SplitPortName(reservation.PortName(name, [6]byte{})); got != name {
			t.Errorf("%q is registered as %q", name, got)
		}
	})
}
