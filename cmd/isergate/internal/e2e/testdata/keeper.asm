# A PC boot sector that keeps writing and verifying its disk, in GNU assembler syntax. Write number N
# fills sector 2048 + N with N. Sector 1 has three words: the number of writes, that number at the last
# boot, and 1 after a failure. A boot verifies all writes, and each write an earlier one.
# The guest powers off when its power button is pressed.
	.code16
	.globl _start
	.set BUFFER, 0x8000
	.set STATE, 0x9000
	.set FIRST, 2048
	.set READ, 0x4200		# BIOS extended disk functions
	.set WRITE, 0x4300
	.set ACPI, 0x600		# QEMU's status, enable and control ports
	.set BUTTON, 0x100

_start:	xor %ax, %ax
	mov %ax, %ds
	mov %ax, %es
	cld
	sti
	mov $ACPI + 2, %dx
	mov $BUTTON, %ax
	out %ax, %dx
	mov $READ, %ax
	call state
	mov STATE, %bp
	mov %bp, STATE + 2
all:	call verify
	sub $1, %bp
	jnc all

next:	incw STATE
	mov STATE, %bp
	mov %bp, %ax
	mov $BUFFER, %di
	mov $256, %cx
	rep stosw
	mov $WRITE, %ax
	call data
	mov $WRITE, %ax
	call state
	shr %bp
	call verify
	mov $9, %cx			# ticks of the timer: half a second
rest:	hlt
	loop rest
	mov $ACPI, %dx
	in %dx, %ax
	test $BUTTON, %ax
	jz next
	mov $ACPI + 4, %dx
	mov $0x2000, %ax
	out %ax, %dx
stop:	hlt
	jmp stop

# verify checks the sector of write number %bp.
verify:	mov $READ, %ax
	call data
	mov %bp, %ax
	mov $BUFFER, %di
	mov $256, %cx
	repe scasw
	jne fail
	ret

state:	movw $STATE, buffer
	movw $1, sector
	jmp disk
data:	movw $BUFFER, buffer
	lea FIRST(%bp), %dx
	mov %dx, sector
disk:	movw $1, count
	mov $0x80, %dx
	mov $packet, %si
	int $0x13
	jc fail
	ret

fail:	movw $1, STATE + 4
	mov $WRITE, %ax
	call state
	jmp stop

packet:	.word 16
count:	.word 1
buffer:	.word 0, 0
sector:	.quad 0
	.org 446			# one partition, as in a cloud image
	.byte 0x80, 0, 2, 0, 0x83, 0, 2, 0
	.long FIRST, 65536
	.org 510
	.word 0xAA55
