package volume

// StepHook is called after each durable step of create, restore, clone, rollback and delete. Crash
// tests set it, before any node starts, to kill their process there.
var StepHook func(step string)

func reached(step string) {
	if StepHook != nil {
		StepHook(step)
	}
}
