package driver

import (
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/isergate/isergate/gateway/api"
)

func FuzzRequest(f *testing.F) {
	f.Add("maxBandwidth", "10MiB/s", int64(mib+1), int64(0))
	f.Add("recoveryPoint", "soon", int64(1<<63-1), int64(1<<63-1))
	f.Add("encrypt", strings.Repeat("é", 64), int64(mib+1), int64(mib+2))
	f.Fuzz(func(t *testing.T, key, text string, required, limit int64) {
		if _, err := parseParameters(map[string]string{key: text}, nil); err != nil && status.Code(err) != codes.InvalidArgument {
			t.Errorf("parameter: %v", err)
		}
		if name := gatewayName("k8s-", text); !plainName.MatchString(name) || !strings.HasPrefix(name, "k8s-") {
			t.Errorf("invalid name %q", name)
		}
		size, err := sizeWithin(&csi.CapacityRange{RequiredBytes: required, LimitBytes: limit}, 0)
		if err == nil && (size < max(required, mib) || size%mib != 0 || limit != 0 && size > limit) {
			t.Errorf("%d bytes for the range %d to %d", size, required, limit)
		}
	})
}

func TestPublishContextNeedsItsKey(t *testing.T) {
	key, _ := NewKey(strings.Repeat("a", 32) + "\n")
	other, _ := NewKey(strings.Repeat("b", 32))
	sealed, err := key.seal(api.Attachment{CHAP: &api.Credentials{Secret: "secret"}})
	if a, openErr := key.open(sealed); err != nil || openErr != nil || a.CHAP.Secret != "secret" {
		t.Errorf("got %+v, %v, %v", a, err, openErr)
	}
	if _, err := other.open(sealed); status.Code(err) != codes.FailedPrecondition {
		t.Errorf("with another key: %v", err)
	}
	if _, err := NewKey("short"); err == nil {
		t.Error("a short key is accepted")
	}
}
