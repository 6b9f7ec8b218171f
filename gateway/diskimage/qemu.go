package diskimage

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"sort"
)

// qemuImage describes an image to QEMU's tools. They get the format, open descriptors instead of
// names, and no backing file, so an image cannot make them open anything.
type qemuImage struct {
	driver  string
	options map[string]any
	files   []*os.File // from firstImageFD on
}

const firstImageFD = 4 // qemu-nbd gets its socket as 3

func newQEMUImage(driver string, in *input) qemuImage {
	file := map[string]any{"filename": fmt.Sprint("/dev/fd/", firstImageFD)}
	if in.device != nil {
		file["cache.direct"] = true
	}
	if in.base > 0 { // a member of an archive, which is padded to whole sectors
		file = map[string]any{"driver": Raw, "offset": in.base, "size": (in.size + sector - 1) &^ (sector - 1), "file": file}
	}
	// The opener has checked the locks, or was told not to.
	return qemuImage{driver, map[string]any{"file": file, "backing": nil, "force-share": true}, []*os.File{in.file}}
}

func (q qemuImage) command(ctx context.Context, name string, args ...string) (*tool, error) {
	options, _ := json.Marshal(q.options) // it holds only strings, numbers and booleans
	t, err := newTool(ctx, name, append(args, "-f", q.driver, "json:"+string(options))...)
	if err == nil {
		t.ExtraFiles = append([]*os.File{nil}, q.files...)
	}
	return t, err
}

// serve starts qemu-nbd, which ends with its only connection even if this process is killed.
func (o *opener) serve(ctx context.Context, image qemuImage) (*nbdClient, error) {
	c, err := image.command(ctx, "qemu-nbd", "--read-only")
	if err != nil {
		return nil, err
	}
	listener, conn, err := connectedListener()
	if err != nil {
		return nil, fmt.Errorf("cannot create a socket for qemu-nbd in $TMPDIR: %w", err)
	}
	// Socket activation needs the process ID in the environment, which only a shell can put there.
	c.Args = append([]string{"sh", "-c", `LISTEN_FDS=1 LISTEN_PID=$$ exec "$@"`, "sh"}, c.Args...)
	c.Path, c.ExtraFiles[0] = "/bin/sh", listener
	err = c.Start()
	_ = listener.Close()
	if err != nil {
		_ = conn.Close()
		return nil, c.failure(err)
	}
	o.closers = append(o.closers, conn, c)
	client := &nbdClient{conn: conn, lost: func(err error) error {
		_ = c.Close() // its messages are complete only then
		return c.failure(err)
	}}
	return client, client.handshake()
}

// connectedListener returns a listening socket with one waiting connection, and no name for others.
func connectedListener() (*os.File, net.Conn, error) {
	name, err := os.MkdirTemp("", "isergate-nbd-")
	if err != nil {
		return nil, nil, err
	}
	defer os.RemoveAll(name)
	dir, err := os.Open(name)
	if err != nil {
		return nil, nil, err
	}
	defer dir.Close()
	address := &net.UnixAddr{Name: descriptorPath(dir) + "/socket"} // TMPDIR may be too long for an address
	listener, err := net.ListenUnix("unix", address)
	if err != nil {
		return nil, nil, err
	}
	defer listener.Close()
	conn, err := net.DialUnix("unix", nil, address)
	if err != nil {
		return nil, nil, err
	}
	file, err := listener.File()
	if err != nil {
		_ = conn.Close()
	}
	return file, conn, err
}

// mapped is a layer whose allocation comes from qemu-img, and whose data from qemu-nbd.
type mapped struct {
	*nbdClient
	runs        []mappedRun
	showsAbsent bool // before 6.1, qemu-img does not tell absent ranges from zeros
}

type mappedRun struct {
	end   int64
	state state
}

// openMapped refuses an image that has data beyond the end of the file that fileAt returns for an
// offset of the disk. QEMU would read zeros there.
func (o *opener) openMapped(ctx context.Context, image qemuImage, fileAt func(off int64) *input) (*mapped, error) {
	c, err := image.command(ctx, "qemu-img", "map", "--output=json")
	if err != nil {
		return nil, err
	}
	text, err := c.Output()
	if err != nil {
		return nil, c.failure(err)
	}
	var entries []struct {
		Start, Length int64
		Data, Zero    bool
		Present       *bool
		Offset        *int64
	}
	if err := json.Unmarshal(text, &entries); err != nil {
		return nil, fmt.Errorf("unexpected output of qemu-img map: %w", err)
	}
	m, end := new(mapped), int64(0)
	for _, e := range entries {
		if in := fileAt(e.Start); e.Data && e.Offset != nil && *e.Offset+e.Length > in.size {
			return nil, in.truncated()
		}
		r := mappedRun{e.Start + e.Length, stored}
		if m.showsAbsent = e.Present != nil; e.Zero && m.showsAbsent && !*e.Present {
			r.state = absent
		} else if e.Zero {
			r.state = zero
		}
		if n := len(m.runs); n > 0 && m.runs[n-1].state == r.state {
			m.runs = m.runs[:n-1]
		}
		m.runs, end = append(m.runs, r), r.end
	}
	if end == 0 {
		return nil, errEmpty
	}
	if m.nbdClient, err = o.serve(ctx, image); err == nil && m.size != end {
		err = fmt.Errorf("qemu-img maps %d bytes, but qemu-nbd serves %d", end, m.size)
	}
	return m, err
}

func (m *mapped) status(off int64) (state, int64, error) {
	r := m.runs[sort.Search(len(m.runs), func(i int) bool { return m.runs[i].end > off })]
	return r.state, r.end - off, nil
}
