# A PC boot sector that keeps overwriting sectors 1 to 16 of its disk, in GNU assembler syntax.
# Step N checks that its sector still holds N - 16, fills it with N, and prints a dot on the serial
# port. So it notices a lost write, and an old one that arrives late. It then prints "!" and stops,
# as after an I/O error. The sectors must be zero at first.
	.code16
	.globl _start
	.set BUFFER, 0x8000
	.set SECTORS, 16

_start:	xor %ax, %ax
	mov %ax, %ds
	mov %ax, %es
	cld
	sti
next:	incw number
	mov number, %ax
	and $SECTORS - 1, %ax
	inc %ax
	mov %ax, sector
	mov $0x4200, %ax		# BIOS extended read
	call disk
	mov number, %ax
	sub $SECTORS, %ax
	jnc check
	xor %ax, %ax			# the first round
check:	mov $BUFFER, %di
	mov $256, %cx
	repe scasw
	jne fail
	mov number, %ax
	mov $BUFFER, %di
	mov $256, %cx
	rep stosw
	mov $0x4300, %ax		# BIOS extended write
	call disk
	mov $'.', %al
	call print
	hlt				# until the timer's next tick
	jmp next

disk:	mov $0x80, %dx
	mov $packet, %si
	int $0x13
	jc fail
	ret

print:	mov $0x3F8, %dx
	out %al, %dx
	ret

fail:	mov $'!', %al
	call print
stop:	hlt
	jmp stop

number:	.word 0
packet:	.word 16, 1, BUFFER, 0
sector:	.quad 0
	.org 510
	.word 0xAA55
