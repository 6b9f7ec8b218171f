package driver

import (
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
)

func TestDigestOfReleasedParameters(t *testing.T) {
	v, err := createRequest(&csi.CreateVolumeRequest{Parameters: map[string]string{"flush": "object", "maxIOPS": "5", kubernetesKeys + "pvc/name": "a"}})
	if want := digest(`["","object","",0,false,5,0,"",""]`); err != nil || (*v.Labels)[requestLabel] != want {
		t.Errorf("got %v, %v, want the digest %s", v.Labels, err, want)
	}
}

func FuzzLabels(f *testing.F) {
	for _, seed := range []string{"a=b, c/d=e=f,", "a=b, csi.temporary=true", "csi.claim=x", "a", "a=\n=b"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		p, _ := parseParameters(nil, map[string]string{"labels": text})
		for _, key := range []string{"", requestLabel, claimLabel, temporaryLabel} {
			if _, set := p.labels[key]; set {
				t.Errorf("%q sets the label %q", text, key)
			}
		}
	})
}
