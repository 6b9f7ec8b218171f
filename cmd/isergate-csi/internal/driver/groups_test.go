package driver

import (
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/isergate/isergate/gateway/api"
)

func TestDescribeGroup(t *testing.T) {
	uploaded, pending := api.Snapshot{Group: "a", Level: "object"}, api.Snapshot{Group: "a", Level: "quorum"}
	for _, members := range [][]api.Snapshot{{uploaded, pending}, {pending, uploaded}} {
		if g, err := describeGroup("g", members); err != nil || g.ReadyToUse {
			t.Errorf("with a member that is not uploaded: %v, %v", g, err)
		}
	}
	for _, members := range [][]api.Snapshot{{uploaded, {Group: "b"}}, {{}, {}}} {
		if g, err := describeGroup("g", members); codeOf(err) != codes.FailedPrecondition {
			t.Errorf("with members of different moments: %v, %v", g, err)
		}
	}
}
