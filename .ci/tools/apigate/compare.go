package main

import (
	"errors"
	"fmt"
	"go/token"
	"go/types"
	"slices"
	"strings"

	"golang.org/x/exp/apidiff"
)

// compare returns the incompatible changes between two records as an error.
//
// apidiff identifies a type by its package. It rejects a type that has moved behind an alias, and
// ignores later changes to it. So both sides first treat such a type as declared where its alias is.
func compare(released, current []byte) error {
	old, oldErr := read(released)
	now, nowErr := read(current)
	if err := errors.Join(oldErr, nowErr); err != nil {
		return err
	}
	for _, p := range old {
		i := slices.IndexFunc(now, func(q *types.Package) bool { return q.Path() == p.Path() })
		for _, name := range p.Scope().Names() {
			if token.IsExported(name) && rehome(p, name) && i >= 0 {
				rehome(now[i], name)
			}
		}
	}
	var text strings.Builder
	report := apidiff.ModuleChanges(&apidiff.Module{Packages: old}, &apidiff.Module{Packages: now})
	if err := report.TextIncompatible(&text, false); err != nil || text.Len() == 0 {
		return err
	}
	return fmt.Errorf("these changes break the released API; see docs/compatibility.md:\n%s", &text)
}

// rehome moves the declaration of an internal type to its alias in p. It reports whether p now
// declares a type of that name. go/types has no setter for this, so it overwrites the object.
func rehome(p *types.Package, name string) bool {
	declared, ok := p.Scope().Lookup(name).(*types.TypeName)
	if !ok {
		return false
	}
	t, ok := types.Unalias(declared.Type()).(*types.Named)
	if !ok || t.Obj().Pkg() == nil {
		return false
	}
	if internal(t.Obj().Pkg().Path()) {
		*t.Obj() = *types.NewTypeName(token.NoPos, p, name, t)
	}
	return t.Obj().Pkg() == p && t.Obj().Name() == name
}
