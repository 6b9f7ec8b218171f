# A PC boot sector that keeps writing to its disk of 65,536 sectors, in GNU assembler syntax.
# Write number N fills sector N * 4099 mod 65536 with N, and then prints a dot on the serial port.
# No sector is written twice, so no write hides the loss of another.
	.code16
	.globl _start
	.set BUFFER, 0x8000

_start:	xor %ax, %ax
	mov %ax, %ds
	mov %ax, %es
	cld
	sti
next:	incw number
	jz stop
	mov number, %ax
	mov $BUFFER, %di
	mov $256, %cx
	rep stosw
	addw $4099, sector
	mov $0x4300, %ax		# BIOS extended write
	mov $0x80, %dx
	mov $packet, %si
	int $0x13
	jc stop
	mov $'.', %al
	mov $0x3F8, %dx
	out %al, %dx
	hlt				# until the timer's next tick, so that a mirror can catch up
	jmp next
stop:	hlt
	jmp stop

number:	.word 0
packet:	.word 16, 1, BUFFER, 0
sector:	.quad 0
	.org 510
	.word 0xAA55
