#include "textflag.h"

// STEP moves a lane 64 bytes on, by the factors in X4, and adds the 16 bytes that are there.
#define STEP(lane, at) \
	MOVOU     lane, X5        \
	PCLMULQDQ $0x00, X4, lane \
	PCLMULQDQ $0x11, X4, X5   \
	MOVOU     at(SI), X6      \
	PXOR      X5, lane        \
	PXOR      X6, lane

// func fold(state *[64]byte, factors *[2]uint64, b []byte)
TEXT ·fold(SB), NOSPLIT, $0-40
	MOVQ  state+0(FP), DI
	MOVQ  factors+8(FP), AX
	MOVQ  b_base+16(FP), SI
	MOVQ  b_len+24(FP), CX
	MOVOU (AX), X4
	MOVOU 0(DI), X0
	MOVOU 16(DI), X1
	MOVOU 32(DI), X2
	MOVOU 48(DI), X3

next:
	CMPQ CX, $64
	JB   done
	STEP(X0, 0)
	STEP(X1, 16)
	STEP(X2, 32)
	STEP(X3, 48)
	ADDQ $64, SI
	SUBQ $64, CX
	JMP  next

done:
	MOVOU X0, 0(DI)
	MOVOU X1, 16(DI)
	MOVOU X2, 32(DI)
	MOVOU X3, 48(DI)
	RET
