package volumecmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/isergate/isergate/gateway/api"
)

// hostFlag is the host to which a new volume is attached, or empty.
type hostFlag struct{ host string }

func addHostFlag(cmd *cobra.Command) *hostFlag {
	f := new(hostFlag)
	cmd.Flags().StringVar(&f.host, "host", "", "attach the volume to this `HOST`, and print what to run there")
	return f
}

// check refuses an unknown host before the volume exists.
func (f *hostFlag) check(ctx context.Context, node *api.Client) (err error) {
	if f.host != "" {
		_, err = node.Attachments(ctx, "", f.host)
	}
	return err
}

// attach attaches a new volume and updates it. It returns nil if the flag was not given.
func (f *hostFlag) attach(ctx context.Context, node *api.Client, v *api.Volume) (*api.Attachment, error) {
	if f.host == "" {
		return nil, nil
	}
	a, err := node.AttachVolume(ctx, v.UUID, f.host, api.AttachVolume{})
	if err != nil {
		return nil, fmt.Errorf(`volume %s was created, but not attached: %w: run "isergate volume attach %[1]s %[3]s"`, v.Name, err, f.host)
	}
	if now, err := node.Volume(ctx, v.UUID); err == nil { // otherwise the reply only lacks the mapping
		v.Mappings = now.Mappings
	}
	return &a, nil
}
