package s3test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

// Optional servers, found in PATH. They are not in Kinds, and .ci/install does not install them.
const (
	MinIO     Kind = "minio"
	SeaweedFS Kind = "seaweedfs"
	Garage    Kind = "garage"
)

// launch starts a program from PATH and waits until s.ready succeeds.
func (s *Server) launch(ctx context.Context, env []string, argv ...string) (err error) {
	if _, err := exec.LookPath(argv[0]); err != nil {
		return fmt.Errorf("%w: %w", ErrNotInstalled, err)
	}
	if s.front, err = startProcess(spec{log: s.path("log"), env: env, argv: argv}); err != nil {
		return err
	}
	return s.waitReady(ctx)
}

// holdPorts reserves n ports. The first becomes the S3 endpoint.
func (s *Server) holdPorts(n int) (ports []int, err error) {
	ports = make([]int, n)
	for i := range ports {
		if ports[i], err = s.holdPort(); err != nil {
			return nil, err
		}
	}
	s.Endpoint = fmt.Sprintf("http://127.0.0.1:%d", ports[0])
	return ports, nil
}

// storesData succeeds once the server accepts an upload, which may be long after it listens.
func (s *Server) storesData(ctx context.Context) error {
	b, err := s.Open(ctx, "ready", "")
	if err != nil {
		return err
	}
	defer b.Close()
	return b.PutIfAbsent(ctx, random(8), make([]byte, 64<<10))
}

func (s *Server) startMinIO(ctx context.Context) error {
	if _, err := s.holdPorts(1); err != nil {
		return err
	}
	s.ready = s.storesData
	env := []string{
		"MINIO_ROOT_USER=" + s.AccessKey, "MINIO_ROOT_PASSWORD=" + s.SecretKey,
		"MINIO_UPDATE=off", "MINIO_CALLHOME_ENABLE=off", "MINIO_BROWSER=off",
		"MINIO_KMS_SECRET_KEY=test:" + random(21) + "A=", // 32 bytes in base64
	}
	return s.launch(ctx, env, "minio", "server", "--quiet", "--certs-dir", s.path("certs"),
		"--address", strings.TrimPrefix(s.Endpoint, "http://"), s.path("data"))
}

func (s *Server) startSeaweedFS(ctx context.Context) error {
	ports, err := s.holdPorts(8)
	if err != nil {
		return err
	}
	argv := []string{
		"weed", "-logtostderr", "server", "-dir=" + s.dir, "-ip=127.0.0.1", "-master.telemetry=false",
		"-master.volumeSizeLimitMB=256", "-volume.max=100", "-s3", "-s3.port.iceberg=0", "-s3.iam.readOnly=false",
		"-s3.localSocket=" + s.path("s3.sock"), "-filer.localSocket=" + s.path("filer.sock"),
	}
	for i, service := range []string{"s3", "master", "volume", "filer"} {
		argv = append(argv, fmt.Sprintf("-%s.port=%d", service, ports[2*i]), fmt.Sprintf("-%s.port.grpc=%d", service, ports[2*i+1]))
	}
	s.ready = s.storesData
	return s.launch(ctx, s.Env(), argv...)
}

const garageConfig = `metadata_dir = %q
data_dir = %q
replication_factor = 1
rpc_secret = %q
rpc_bind_addr = "127.0.0.1:%[4]d"
rpc_public_addr = "127.0.0.1:%[4]d"
[s3_api]
api_bind_addr = "127.0.0.1:%d"
s3_region = %q
`

func (s *Server) startGarage(ctx context.Context) error {
	ports, err := s.holdPorts(2)
	if err != nil {
		return err
	}
	s.AccessKey, s.SecretKey = "GK"+random(12), random(32) // the only form that Garage imports
	file := s.path("garage.toml")
	config := fmt.Appendf(nil, garageConfig, s.path("meta"), s.path("data"), random(32), ports[1], ports[0], s.Region)
	if err := os.WriteFile(file, config, 0o600); err != nil {
		return err
	}
	admin := func(ctx context.Context, script string) error {
		cmd := exec.CommandContext(ctx, "sh", "-ec", script, "sh", s.AccessKey, s.SecretKey)
		cmd.Env = append(os.Environ(), "GARAGE_CONFIG_FILE="+file)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("s3test: configure garage: %w: %s", err, out)
		}
		return nil
	}
	s.ready = func(ctx context.Context) error { return admin(ctx, "garage status") }
	if err := s.launch(ctx, nil, "garage", "-c", file, "server"); err != nil {
		return err
	}
	s.ready = s.storesData
	return admin(ctx, `garage layout assign -z test -c 10G "$(garage node id -q | cut -d@ -f1)"
		garage layout apply --version 1
		garage key import --yes "$1" "$2"
		garage key allow --create-bucket "$1"`)
}
