# Builds a guest that prints a note from its disk, and replaces it with each line of input.
mkdir vm-tutorial && cd vm-tutorial
as --32 -o notepad.o ../deploy/qemu/notepad.asm
ld -m elf_i386 -Ttext 0x7c00 --oformat binary -o notepad.raw notepad.o
truncate -s 1G notepad.raw
qemu-img convert -f raw -O qcow2 notepad.raw golden.qcow2
