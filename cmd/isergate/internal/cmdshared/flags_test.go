package cmdshared

import "testing"

func TestBandwidthFlag(t *testing.T) {
	const refused = -1
	for text, want := range map[string]int64{
		"4MiB": 4 << 20, "4MiB/s": 4 << 20, "100MB/s": 100e6, "400Mbit/s": 50e6, "1Gbps": 125e6, "0": 0, "unlimited": 0,
		"100Mb/s": refused, "1Gb": refused, "fast": refused,
	} {
		var b BandwidthFlag
		if err := b.Set(text); (err != nil) != (want == refused) || err == nil && int64(b.Size) != want {
			t.Errorf("%s: got %d, %v; want %d", text, b.Size, err, want)
		}
	}
}
