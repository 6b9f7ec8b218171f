# A PC boot sector for the tests of hypervisors, in GNU assembler syntax. It prints the note in
# the disk's second sector on the serial port. Each line that it receives replaces the note, and an
# empty line powers off.
	.code16
	.globl _start
	.set DATA, 0x3F8		# serial port
	.set STATUS, 0x3FD
	.set READ, 0x0201		# BIOS disk functions, one sector
	.set WRITE, 0x0301

_start:	xor %ax, %ax
	mov %ax, %ds
	mov %ax, %es
	cld
show:	mov $READ, %ax
	call disk
	mov $label, %si
	call print
	mov $note, %si
	call print

	mov $note, %di
key:	mov $STATUS, %dx
	in %dx, %al
	test $1, %al
	jz key
	mov $DATA, %dx
	in %dx, %al
	cmp $' ', %al
	jb line
	stosb
	cmp $note + 510, %di
	jb key
line:	cmp $note, %di
	je off
	movw $'\n', (%di)
	mov $WRITE, %ax
	call disk
	jmp show

disk:	mov $note, %bx
	mov $2, %cx
	mov $0x80, %dx
	int $0x13
	jc off
done:	ret

print:	mov $STATUS, %dx
	in %dx, %al
	test $0x20, %al
	jz print
	lodsb
	test %al, %al
	jz done
	mov $DATA, %dx
	out %al, %dx
	jmp print

off:	mov $0x604, %dx			# QEMU's ACPI power control
	mov $0x2000, %ax
	out %ax, %dx
	jmp off

label:	.asciz "disk holds: "
	.org 510
	.word 0xAA55
note:	.asciz "golden image\n"
