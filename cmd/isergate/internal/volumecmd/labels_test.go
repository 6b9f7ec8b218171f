package volumecmd

import "testing"

func FuzzLabelsFlag(f *testing.F) {
	for _, seed := range []string{"a=b", "a=", "a-", "=b", "a=b=c"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var labels labelsFlag
		if labels.Set(text) != nil {
			return
		}
		for key, value := range labels.set {
			if key == "" || key+"="+value != text {
				t.Errorf("%q gives %q", text, labels.set)
			}
		}
	})
}
