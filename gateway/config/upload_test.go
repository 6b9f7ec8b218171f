package config

import (
	"strings"
	"testing"
)

func TestUploadFaultsNameTheirLine(t *testing.T) {
	for key, value := range map[string]string{"sse": "aes256", "sse_kms_key_id": "k", "storage_class": "STANDARD-IA"} {
		_, err := Load(write(t, "bucket:\n  url: s3://bucket\n  "+key+": "+value+"\n"), Flags{})
		if err == nil || !strings.Contains(err.Error(), ":3:") || !strings.Contains(err.Error(), "bucket."+key) {
			t.Errorf("%s: %v", key, err)
		}
	}
}
