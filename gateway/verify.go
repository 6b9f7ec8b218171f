package gateway

import (
	"context"
	"errors"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
)

var _, _ api.Verifier = (*Node)(nil), routed{}

// VerifyVolume implements api.Verifier.
func (n *Node) VerifyVolume(ctx context.Context, name string) (api.Verification, error) {
	var result cache.Verification
	err := n.checkDamage(name, "verify", func(v *cache.Volume) (err error) {
		result, err = v.Verify(ctx)
		return err
	})
	return api.Verification{Objects: result.Objects, Damaged: apiDamaged(result.Damaged)}, err
}

// AcceptLoss implements api.Verifier.
func (n *Node) AcceptLoss(ctx context.Context, name string) ([]api.DamagedObject, error) {
	var lost []cache.DamagedObject
	err := n.checkDamage(name, "accept the loss in", func(v *cache.Volume) (err error) {
		lost, err = v.AcceptLoss(ctx)
		return err
	})
	return apiDamaged(lost), err
}

// checkDamage calls f with the named volume, and explains its error.
func (n *Node) checkDamage(name, action string, f func(*cache.Volume) error) error {
	v, _, err := n.volumeByName(name)
	if err != nil {
		return err
	}
	engine, err := v.served()
	if err != nil {
		return err
	}
	if err := f(engine); errors.Is(err, cache.ErrBucketDamaged) {
		return conflict("cannot %s volume %s: %w: put the object back, or delete the volume with --lost and restore it with --allow-loss", action, v.name, err)
	} else if err != nil {
		return api.Errorf(api.CodeUnavailable, "cannot %s volume %s: %w", action, v.name, err)
	}
	return nil
}

func apiDamaged(objects []cache.DamagedObject) []api.DamagedObject {
	out := make([]api.DamagedObject, len(objects))
	for i, o := range objects {
		out[i] = api.DamagedObject(o)
	}
	return out
}

// VerifyVolume implements api.Verifier.
func (r routed) VerifyVolume(ctx context.Context, name string) (api.Verification, error) {
	return ask(r, name, func(s api.Service) (api.Verification, error) { return s.(api.Verifier).VerifyVolume(ctx, name) })
}

// AcceptLoss implements api.Verifier.
func (r routed) AcceptLoss(ctx context.Context, name string) ([]api.DamagedObject, error) {
	return ask(r, name, func(s api.Service) ([]api.DamagedObject, error) { return s.(api.Verifier).AcceptLoss(ctx, name) })
}
