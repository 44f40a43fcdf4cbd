#!/usr/bin/env python3
"""Draws the letters of pictures in PNG, from a font file: python3 draw.py Roboto-Regular.ttf (needs Pillow).

letters.png is one row of cells, in the order of LETTERS in ../font.rs. In its first line of pixels, a white one begins each cell.
"""
import sys

from PIL import Image, ImageDraw, ImageFont

EM, HEIGHT, BASELINE, MARGIN = 34, 44, 34, 3
LETTERS = [(0x25A1, 0x25A1), (0x20, 0x7E), (0xA0, 0x17F), (0x391, 0x3C9), (0x410, 0x44F), (0x2013, 0x2014), (0x2026, 0x2026)]

font = ImageFont.truetype(sys.argv[1], EM, layout_engine=ImageFont.Layout.BASIC)
letters = [chr(code) for first, last in LETTERS for code in range(first, last + 1)]
widths = [round(font.getlength(letter)) for letter in letters]
strip = Image.new("L", (sum(widths) + 2 * MARGIN * len(letters), HEIGHT))
pen, left = ImageDraw.Draw(strip), 0
for letter, width in zip(letters, widths):
    pen.text((left + MARGIN, BASELINE), letter, fill=255, font=font, anchor="ls")
    pen.line([(left, 0), (left + width + 2 * MARGIN - 1, 0)], fill=0)
    strip.putpixel((left, 0), 255)
    left += width + 2 * MARGIN
# Sixteen greys are enough for edges.
strip.point(lambda grey: round(grey / 17)).save("letters.png", optimize=True, bits=4)
print(f"{len(letters)} letters, {strip.width} x {HEIGHT}")
