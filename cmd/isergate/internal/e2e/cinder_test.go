package e2e

import (
	"testing"

	"github.com/isergate/isergate/internal/testtier"
)

const cinderSource = repoRoot + "/deploy/openstack"

func TestCinderBackend(t *testing.T) {
	t.Parallel()
	testtier.System.Need(t, "/usr/bin/python3", "mypy") // .ci/install adds the driver's modules together with the checker
	site := newDriverSite(t)
	token := site.start().pinningToken("cinder-", "10GiB")
	must(t, "env", "-C", cinderSource, "GATEWAY_URL="+site.urls(), "GATEWAY_CA="+site.ca(), "GATEWAY_KEY="+site.key(), "GATEWAY_TOKEN="+token,
		"/usr/bin/python3", "-B", "-m", "unittest", "tests/test_backend.py")
}
